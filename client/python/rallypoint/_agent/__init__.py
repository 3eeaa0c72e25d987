"""The code that runs in torchrun's agent. Only rallypoint.torchrun imports it.

core           decides, without I/O; driver gives it the events of all threads, and executes its effects
supervisor     turns the steps of torch's agent into events, and finds out what a failure costs
torch_adapter  has all private names of PyTorch, and checks them at the start
membership     joins the run and receives its news; join_notices and join_errors tell the user
leaving        tells the cluster that this node has finished or leaves, or closes the run
embedded       runs the members of the backend rallypoint-embedded
outages        has the waits of on_lost=peers and on_lost=continue; attendance carries the roll calls
credentials    finds the agent's login, and keeps its password from the workers
slurm          finds out whether the agent is Slurm's task
job_key        hashes the command, by which agents of one job know each other
reopening      opens the run of an ended job for a new launch
rank_order     gives the texts by which the first round orders the nodes
node_check     runs the user's check before each join; node_facts finds the node's versions and devices
round_setup    opens the TCPStore ports and prepares the workers' environment; lighthouse opens the port for torchft
knocks         has MASTER_PORT admit this machine
restarts       ends torch's pauses early; warm keeps interpreters for warm restarts
saves          executes planned saves, and announces signals; save_links talks to the workers
failures       finds the worker that raised first; victims tells its own error from a consequence
hangs          notices workers that stand still, and sends evidence from their probes; steps reports their steps
ending         ends workers as ending_rule decides, from the facts of worker_watch, writes and outlook
processes      freezes, continues and signals workers; leftovers finds what outlives them
"""
