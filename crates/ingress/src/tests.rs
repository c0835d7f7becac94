//! The proxy between real clients and real servers on the loopback.

mod access;
mod backend;
mod gateway;
mod http;
mod protocols;
mod reload;
mod tls;
mod world;
