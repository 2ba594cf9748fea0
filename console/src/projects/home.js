// The home page.

export { topology as home } from "../views/topology.js";
