// The permission for terminals. OpenAPI does not describe WebSockets, so this is an operation with the same role.

export const TERMINAL_OPERATION = "POST /v1/TaskService/SignalTask";
