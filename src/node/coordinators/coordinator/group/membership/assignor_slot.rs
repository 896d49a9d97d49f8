//! The place through which an operation runs an assignor. Pure.
//!
//! A shard runs the operations of all its groups one at a time, so a large input is not assigned there. The
//! operation fails instead, having written nothing, and leaves a job here. `offloading.rs` runs the job on
//! another thread and repeats the operation with its result. The result counts only if the operation then
//! arrives at the same input, so it is never stale, whatever has happened to the group or to its coordinator
//! meanwhile.

use std::any::Any;

use kavka_protocol::{ApiError, ErrorCode};

/// Up to this size, an assignment costs less than repeating its operation.
pub(crate) const INLINE_SIZE_MAX: usize = 1000;

/// An assignor with all that its result depends on.
pub(crate) trait AssignorInput: PartialEq + Send + 'static {
    type Output: Send + 'static;

    /// Roughly the number of members and of partitions or tasks that the assignor goes through.
    fn size(&self) -> usize;

    fn assign(&self) -> Self::Output;
}

/// An input with its output.
pub(crate) type FinishedAssignment = Box<dyn Any + Send>;
pub(crate) type AssignorJob = Box<dyn FnOnce() -> FinishedAssignment + Send>;

#[derive(Default)]
pub(crate) enum AssignorSlot {
    /// The operation cannot be repeated, so any input is assigned at once.
    #[default]
    Inline,
    /// The operation can be repeated. It may bring the result of its previous attempt.
    Repeatable(Option<FinishedAssignment>),
    /// The operation has failed for want of this job's result.
    Wanted(AssignorJob),
}

impl AssignorSlot {
    /// An error means that a job was left in the slot. The caller must pass the error on, and must not have
    /// changed its group before, because the operation will be repeated.
    pub fn assign<I: AssignorInput>(&mut self, input: I) -> Result<I::Output, ApiError> {
        let Self::Repeatable(finished) = self else {
            return Ok(input.assign());
        };
        if let Some(finished) = finished.take()
            && let Ok(finished) = finished.downcast::<(I, I::Output)>()
        {
            let (finished_input, output) = *finished;
            if finished_input == input {
                return Ok(output);
            }
        }
        if input.size() <= INLINE_SIZE_MAX {
            return Ok(input.assign());
        }
        *self = Self::Wanted(Box::new(move || {
            let output = input.assign();
            Box::new((input, output))
        }));
        Err(ErrorCode::CoordinatorLoadInProgress.into())
    }
}
