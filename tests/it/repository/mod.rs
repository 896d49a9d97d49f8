//! Checks of the source and of the manual, which start no node.

mod manual;
mod tidy;
