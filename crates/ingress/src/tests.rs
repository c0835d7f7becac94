//! The proxy between real clients and real servers on the loopback.

mod access;
mod backend;
mod client_certificates;
mod gateway;
mod http;
mod nginx;
mod protocols;
mod reload;
mod samples;
mod tls;
mod tls_warnings;
mod unusual;
mod version_1;
mod world;
