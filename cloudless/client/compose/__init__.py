"""Deploy and operate Compose projects. The decisions come from `core.compose.plan`, and these modules execute them.

Confirmations go through `Hooks`, whose default refuses every step that needs one. To follow a deployment, start
at `up.deploy_project`.
"""
