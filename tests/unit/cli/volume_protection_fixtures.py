"""The setup that `test_volume_protection` shares with other test modules."""

AUTO = {"failover": "FAILOVER_MODE_AUTO", "interval_s": 10, "max_lag_s": 60, "stop_after_s": 15, "stop_grace_s": 5}


def build_volume(state="READY", message="", **fields):
    standby = {"state": state, "node_id": "h2", "lag_s": 4.2, "group": ["data"], "message": message}
    return {"namespace": "default", "name": "data", "node_id": "h1", "protection": AUTO, "standby": standby, **fields}
