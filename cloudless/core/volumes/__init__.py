"""Persistent volumes: data that outlives the tasks that write them, and their workload.

A volume is one directory on the disk of one agent. Its record says which, and is written with the first task that has
it, so that there is never a second one for a slot. Everything below follows from the state; agents do it.

    name     WORKLOAD.VOLUME.SLOT, or WORKLOAD.VOLUME if all tasks share it
    claim    a volume of the namespace, under a plain name; any of its workloads may mount it (`claims`)
    id       of the directory: a volume that is made anew has another one
    copy     a directory that an agent holds, whether or not the record of its name is about it
    bound    a slot whose volumes exist can run on their node only (`binding`)
    release  a person gives the data up: the next task makes the volume anew, on any node
    adopt    a person lets the record be about a copy
    trash    the deleted volumes that a node retains for 24 hours (`trash`); `undelete` restores a volume from it
    purge    remove the data of a volume permanently
"""
