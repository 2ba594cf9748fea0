"""The RPC PlanCompose, which plans the deployment of a self-contained Compose project."""
