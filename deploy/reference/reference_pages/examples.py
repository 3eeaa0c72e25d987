"""The bodies of the curl examples in rpcs.md. Each RPC needs one, and tests/process/project/test_reference.py sends them."""

from typing import Any

JOB = "resnet"
_RUN, _JOB = {"run": JOB}, {"job": JOB}
_AGENT = {"run": JOB, "node": "gpu-1", "incarnation": 1}
_SAVE = {"run": JOB, "node": "gpu-1", "round": 1, "save": 1}
_ATTEMPT = {"job": JOB, "attempt": 1}
_LIGHTHOUSE = {"job": JOB, "settings": {"min_replicas": 1}}

EXAMPLES: dict[str, dict[str, Any]] = {
    "Rendezvous.Join": {
        "run": JOB,
        "node": {"name": "gpu-1", "incarnation": 1, "local_world_size": 1},
        "config": {"min_nodes": 1, "max_nodes": 1, "heartbeat_ms": 600000, "reconnect_ms": 600000},
    },
    "Rendezvous.Watch": {**_RUN, "round": 1},
    "Rendezvous.Leave": {**_AGENT, "finished": True},
    "Rendezvous.Close": {**_RUN, "reason": "wrong data set"},
    "Rendezvous.Reopen": _RUN,
    "Rendezvous.Configure": {**_RUN, "config": {"max_nodes": 4}},
    "Rendezvous.Fail": {**_RUN, "node": "gpu-1", "round": 1, "reason": "out of memory"},
    "Rendezvous.Promise": {**_AGENT, "for_ms": 60000, "reason": "checkpoint"},
    "Rendezvous.Hold": {**_AGENT, "round": 1, "for_ms": 6000, "reason": "rank 0 writes model.pt"},
    "Rendezvous.Resume": {**_AGENT, "round": 1},
    "Rendezvous.Health": {**_RUN, "node": "gpu-1", "healthy": False, "reason": "ECC errors", "valid_ms": 60000},
    "Rendezvous.Describe": {**_RUN, "brief": True},
    "Rendezvous.Token": _RUN,
    "Rendezvous.Notice": _AGENT,
    "Rendezvous.Save": {**_RUN, "reason": "maintenance"},
    "Rendezvous.Agree": {**_SAVE, "calls": 100, "save_ms": 60000},
    "Rendezvous.Confirm": _SAVE,
    "Rendezvous.CanSave": {**_RUN, "node": "gpu-1", "round": 1},
    "Drains.Set": {"nodes": ["gpu-7"], "drained": True, "reason": "repair"},
    "Drains.List": {},
    "Drains.Preview": {"nodes": ["gpu-1"]},
    "Store.Call": {**_RUN, "attempt": 1, "operation": "STORE_SET", "keys": ["a2V5"], "values": ["dmFsdWU="]},
    "Store.List": {},
    "Jobs.Submit": {"job": "llama"},
    "Jobs.List": {"running": True},
    "Jobs.Show": _JOB,
    "Jobs.Wait": {**_JOB, "seen": 0},
    "Jobs.Move": {**_JOB, "to": "JOB_CANCELLED", "cause": "wrong data set"},
    "Jobs.History": _JOB,
    "Jobs.SetParam": {**_JOB, "name": "lr", "value": "MC4wMQ=="},
    "Jobs.GetParam": {**_JOB, "name": "lr"},
    "Jobs.ListParams": _JOB,
    "Jobs.Report": {**_ATTEMPT, "worker": {"rank": 0, "node": "gpu-1", "step": 100}},
    "Jobs.CountSteps": {**_ATTEMPT, "node": "gpu-1", "counts": [100], "marks": [{"count": 100}]},
    "Jobs.Workers": _JOB,
    "Jobs.Barrier": {**_ATTEMPT, "name": "epoch-1", "party": "rank-0", "size": 1},
    "Jobs.Inquiry": _ATTEMPT,
    "Jobs.Evidence": {**_ATTEMPT, "node": "gpu-1", "suspects": True},
    "Jobs.Sample": {**_ATTEMPT, "node": "gpu-1"},
    "JobStatus.Summaries": {"group": "ATTENTION"},
    "JobStatus.Detail": _JOB,
    "JobStatus.Rounds": _JOB,
    "JobStatus.Nodes": _JOB,
    "JobStatus.Map": _JOB,
    "JobStatus.Ranks": {**_JOB, "limit": 10},
    "JobStatus.Barriers": _JOB,
    "JobStatus.Params": _JOB,
    "JobStatus.BlamedNodes": {"window_ms": 86400000},
    "JobStatus.Incidents": {"node": "gpu-1"},
    "Lighthouse.Quorum": {**_LIGHTHOUSE, "member": "Cgdncm91cC0w"},
    "Lighthouse.Heartbeat": {**_LIGHTHOUSE, "replica_id": "group-0"},
    "Lighthouse.Show": _JOB,
    "Quotas.Set": {"prefix": "/vision/", "bytes": 100000000},
    "Quotas.List": {},
    "Tokens.List": _RUN,
    "Tokens.Revoke": _RUN,
    "Inspect.Cluster": {},
    "Inspect.Keys": {"prefix": "L3Zpc2lvbi8="},
    "Inspect.Space": {},
    "Inspect.Leases": {},
    "Inspect.Locks": {},
    "Inspect.TorchRuns": {},
    "Inspect.Clients": {"limit": 10},
    "Series.Read": {"jobs": [JOB], "member": True, "window_s": 600},
    "Doctor.Examine": {},
}

# The sequence at the top of the page. The generator runs it on a new member, and prints the answers.
WALK_THROUGH = {
    "Rendezvous.Join": "A node joins a run. The run needs one node, so its first round begins at once. "
    "The two long timeouts keep the node in the round, although curl sends no heartbeats.",
    "Jobs.SetParam": "Set a parameter of the job. The value is `0.01` in base64.",
    "Jobs.Show": "Read the state of the job.",
    "Jobs.Move": "Cancel the job.",
}
