// The console's pages and tabs. `view` names a module, relative to this folder, and the view that the module exports.
// A tab with an `operation` is offered only to users who may call that operation.

import { TERMINAL_OPERATION } from "./terminal/permission.js";

export const CLUSTER_TABS = [
  { id: "topology", title: "Topology", key: "t" },
  { id: "members", title: "Coordinators", key: "c" },
  { id: "nodes", title: "Nodes", key: "n" },
  { id: "workloads", title: "Workloads", key: "w" },
  { id: "tasks", title: "Tasks", key: "k" },
  { id: "rollouts", title: "Rollouts", key: "r" },
  { id: "events", title: "Events", key: "e" },
];

// The tabs at #/projects/:namespace/:tab.
export const PROJECT_TABS = [
  { id: "services", title: "Services", view: "projects/services.js#servicesTab" },
  { id: "releases", title: "Releases", view: "releases/tab.js#releasesTab" },
  { id: "logs", title: "Logs", view: "logs/tab.js#logsPage" },
  { id: "terminal", title: "Terminal", view: "terminal/page.js#terminalTab", operation: TERMINAL_OPERATION },
  { id: "graphs", title: "Graphs", view: "graphs/tab.js#graphsTab" },
  { id: "routes", title: "Routes", view: "projects/routes.js#routesTab" },
  { id: "volumes", title: "Volumes", view: "volumes/tab.js#volumesTab" },
  { id: "protection", title: "Protection", view: "projects/protection.js#protectionTab" },
  { id: "jobs", title: "Jobs", view: "jobs/tab.js#jobsTab" },
  { id: "secrets", title: "Secrets", view: "secrets/tab.js#secretsTab" },
  { id: "events", title: "Events", view: "projects/events.js#eventsTab" },
  { id: "deploy", title: "Deploy", view: "deploy/editor.js#deployTab", operation: "PUT /v1/workloads" },
];

// The tabs at #/settings/:tab.
export const SETTINGS_TABS = [
  // Users and sign-in
  { id: "users", title: "Users", view: "auth/users.js#usersTab", operation: "PUT /v1/console/users/{name}" },
  { id: "sessions", title: "Sessions", view: "auth/sessions.js#sessionsTab" },
  { id: "oidc", title: "Single sign-on", view: "auth/oidc.js#oidcTab", operation: "PUT /v1/console/oidc" },

  // The console's address
  { id: "address", title: "Address", view: "publish/address.js#addressTab", operation: "GET /v1/console/address" },

  // Integrations
  { id: "tokens", title: "Tokens", view: "integrations/tokens.js#tokensTab", operation: "GET /v1/tokens" },
  {
    id: "notifications", title: "Notifications", view: "integrations/notifications.js#notificationsTab",
    operation: "GET /v1/notification-destinations",
  },
  {
    id: "backups", title: "Backups", view: "integrations/backup_targets.js#backupTargetsTab",
    operation: "GET /v1/backup-targets",
  },
];

// `section` is the entry of the main navigation that a page belongs to.
export const ROUTES = [
  { path: "/", section: "projects", view: "projects/home.js#home" },
  { path: "/projects/:namespace", section: "projects", view: "projects/project.js#project" },
  { path: "/projects/:namespace/:tab", section: "projects", view: "projects/project.js#project" },
  { path: "/deploy", section: "projects", view: "deploy/editor.js#editor" },
  { path: "/workloads/:namespace/:name", section: "projects", view: "views/workload.js#workload" },
  { path: "/volumes/:namespace/:name", section: "projects", view: "volumes/page.js#volumePage" },
  { path: "/tasks/:id", section: "projects", view: "views/tasks.js#task" },
  { path: "/tasks/:id/terminal", section: "projects", view: "terminal/page.js#terminalPage" },

  { path: "/topology", section: "cluster", view: "views/topology.js#topology" },
  { path: "/members", section: "cluster", view: "views/members.js#members" },
  { path: "/members/:id", section: "cluster", view: "views/members.js#member" },
  { path: "/nodes", section: "cluster", view: "views/nodes.js#nodes" },
  { path: "/nodes/:id", section: "cluster", view: "views/nodes.js#node" },
  { path: "/workloads", section: "cluster", view: "views/workloads.js#workloads" },
  { path: "/tasks", section: "cluster", view: "views/tasks.js#tasks" },
  { path: "/rollouts", section: "cluster", view: "views/rollouts.js#rollouts" },
  { path: "/events", section: "cluster", view: "views/events.js#events" },

  { path: "/settings", section: "settings", view: "shell/settings.js#settings" },
  { path: "/settings/:tab", section: "settings", view: "shell/settings.js#settings" },
];
