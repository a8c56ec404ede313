//! Programs written against release f203ae23. Do not edit them.

mod first_service;
mod greeter;
mod node;
