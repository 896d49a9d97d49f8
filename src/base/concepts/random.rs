//! The randomness that pure code gets handed in.

/// A source of random numbers, which tests can seed.
pub trait ControllerRandom {
    /// Uniform in `0..bound`; `bound` is above 0.
    fn next_below(&mut self, bound: usize) -> usize;
    fn next_u128(&mut self) -> u128;
}

impl ControllerRandom for fastrand::Rng {
    fn next_below(&mut self, bound: usize) -> usize {
        self.usize(0..bound)
    }

    fn next_u128(&mut self) -> u128 {
        self.u128(..)
    }
}
