"""The backend rallypoint-embedded: the agents on the listed hosts run the members (docs/training/embedded.md).

A member needs little memory and CPU time, so it can run beside the workers; tests/bench/embedded.py measures that.

cluster    is all that the handler sees: the start before the first join, and the end after the agent has left
settings   reads the options of a command that was written for c10d, and refuses those that cannot be honoured
static     reads those of a command that has --master_addr and --node_rank; rank_claim gives each rank to one agent
silent_nodes says how long such a job waits for a node that has fallen silent
hosts      parses --rdzv_endpoint, and finds out whether a host is this machine
host_file  finds the host through a shared file, for c10d's store_type=file
keeper     chooses this agent's member, and starts it again if it ends
member     the process of a member; folders has its temporary folder
arrival    starts the keeper when no other job or launch is in the way, and waits until the members serve
presence   tells the hosts which agents still need them
local_users hands the members' key to the job's user on this node
lost_hosts looks at the hosts when their members do not answer
departure  decides how long a member outlasts its own node's work
report     prints the job's report at its end, and keeps its files fresh

server/common/config/embedded.h has the rules of the members themselves.
"""
