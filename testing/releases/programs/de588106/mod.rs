//! Programs written against release de588106. Do not edit them.

mod first_service;
mod greeter;
mod node;
