//! Programs written against release 21f7b24d. Do not edit them.

mod first_service;
mod greeter;
