//! Step 6: reports results, in the status of each GitSource and in Git (the status branch and notes
//! on commits).

mod notes;
pub(crate) mod recall;
mod recovery_record;
mod source_status;
pub(crate) mod status_writer;
