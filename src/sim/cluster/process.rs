//! One life of a node: a group of tasks that are paused and killed together.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Poll, Waker};

use tokio::task::JoinHandle;
use uuid::Uuid;

use super::broker::SimBroker;
use super::control_plane::SimControlPlane;
use super::world::{BROKERS, World, sleep_ms};
use crate::io::sim_disk::SimOperation;

pub struct Process {
    pub id: i32,
    pub world: Rc<World>,
    pub control: SimControlPlane,
    pub broker: Option<SimBroker>,
    tasks: RefCell<Vec<JoinHandle<()>>>,
    /// While the process is paused, this holds the tasks that want to run.
    paused: RefCell<Option<Vec<Waker>>>,
    is_dead: Cell<bool>,
}

impl Process {
    pub fn start(world: &Rc<World>, id: i32) {
        world.note(format!("node {id} starts"));
        let incarnation = BROKERS
            .contains(&id)
            .then(|| Uuid::from_u128(world.new_seed().into()));
        let control = SimControlPlane::open(world, id, incarnation);
        let process = Rc::new(Self {
            id,
            world: world.clone(),
            broker: incarnation.map(|incarnation| SimBroker::open(world, id, incarnation, &control.cache)),
            control,
            tasks: RefCell::default(),
            paused: RefCell::default(),
            is_dead: Cell::new(false),
        });
        process.start_control_plane();
        if process.broker.is_some() {
            process.spawn(Self::run_lifecycle);
        }
        world.processes.borrow_mut().insert(id, process);
    }

    pub fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        if self.is_dead.get() {
            return;
        }
        let (process, argument) = (self.clone(), self.clone());
        let mut task = Box::pin(async move { task(argument).await });
        let handle = self.world.spawn(std::future::poll_fn(move |context| {
            if let Some(waiting) = &mut *process.paused.borrow_mut() {
                waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            task.as_mut().poll(context)
        }));
        let mut tasks = self.tasks.borrow_mut();
        tasks.retain(|task| !task.is_finished());
        tasks.push(handle);
    }

    pub fn pause(&self) {
        self.paused.borrow_mut().get_or_insert_default();
    }

    pub fn resume(&self) {
        self.paused.take().into_iter().flatten().for_each(Waker::wake);
    }

    pub async fn kill(self: Rc<Self>, loses_power: bool) {
        let (world, id) = (self.world.clone(), self.id);
        let disks = [&world.machines[&id].metadata_disk, &world.machines[&id].data_disk];
        // The destructors of a killed process must not get anything onto the disks.
        for disk in disks {
            disk.fail_from(SimOperation::AnyChange, 0, std::io::ErrorKind::Other);
        }
        self.is_dead.set(true);
        self.tasks.take().iter().for_each(JoinHandle::abort);
        world.processes.borrow_mut().remove(&id);
        if !loses_power {
            self.close_heartbeat_connection();
        }
        drop(self);
        sleep_ms(1).await;
        for disk in disks {
            disk.heal();
            if loses_power {
                disk.lose_power(world.new_seed());
            } else {
                disk.crash_process();
            }
        }
    }
}
