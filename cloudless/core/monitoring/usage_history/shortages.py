"""The series that show whether a workload or a host is short of a resource. A missing reading is UNKNOWN."""

from __future__ import annotations

CPU_THROTTLED = "cpu_throttled_percent"
"""The share of a workload's scheduling periods in which it reached its CPU limit. It is 0 without a limit."""
CPU_PRESSURE = "cpu_pressure_percent"
MEMORY_PRESSURE = "memory_pressure_percent"
IO_PRESSURE = "io_pressure_percent"
"""The share of the minute in which a process waited for the resource. A workload has the value of its worst task."""
CPU_STEAL = "cpu_steal_percent"
"""The share of a host's CPU time that its hypervisor withheld."""
DISK_BYTES = "disk_bytes_per_second"
"""The bytes that a workload read from and wrote to block devices."""
