"""Implement `compose down --hand-back`.

::

    check    stop services,        store the    keep the old local data,    remove services,
             download archives     record       install the archives        complete the record
             `- undone on failure -'`------------ continued by a repeated command ------------'
"""
