"""Pure logic for etcd maintenance: compaction, defragmentation, free space checks and growth forecasts."""

from cloudless.core.cluster.etcd_maintenance.etcd_maintenance_planner import (
    EtcdMaintenanceContext,
    EtcdMaintenanceDecision,
    EtcdMaintenanceStep,
    MemberSpace,
    plan_etcd_maintenance,
)
from cloudless.core.cluster.etcd_maintenance.free_space import find_shortage
from cloudless.core.cluster.etcd_maintenance.usage_forecast import SpaceSample, forecast_hours

__all__ = [
    "EtcdMaintenanceContext",
    "EtcdMaintenanceDecision",
    "EtcdMaintenanceStep",
    "MemberSpace",
    "SpaceSample",
    "find_shortage",
    "forecast_hours",
    "plan_etcd_maintenance",
]
