"""The agent's decisions. Nothing here does I/O, reads a clock or starts a thread, so a simulation can run it.

    threads --events--> step(state, event, now) --effects--> threads (../driver.py)

The state has one part for each subject. Only a part's own methods write its fields. It reads the parts above it in this
list, and changes another one by posting an event.

seat      the news of the round
workers   the phase of this node's workers
fence     whether lost contact freezes them; roll_call has the rule of on_lost=peers
outage    whether the cluster is away
hosts     whether the embedded members have died
hold      keeps the next round from starting while workers of the last one live
save      agrees on planned saves
shortage  gives up a job whose lost nodes nobody starts again
outcome   how this agent leaves the run, and its exit code

events and effects list what goes in and out, and messages has the generated types of the cluster's messages.
"""
