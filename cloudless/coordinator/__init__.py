"""The coordinator process, which stores the cluster state and serves the API. It also manages agent sessions and takes
part in leader elections.

Start reading at `runtime`, which shows how a coordinator starts, serves and stops. `components` shows which components
it consists of, and `background_tasks` shows which tasks it runs.

The subpackages form layers, and upper layers import lower ones. From top to bottom: httpapi; api, bootstrap,
controllers; maintenance; membership; election, identity; peers; agents; state.
"""
