// The project tab with the graphs of all services, or of one service. A large project is shown in pages.

import { keep } from "../router.js";
import { button } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { setOptions } from "../ui/options.js";
import { HistoryPanel } from "./history_panel.js";

export function graphsTab({ store }, { namespace }, values) {
  let workload = "";
  let nextToken = "";
  const service = field({ label: "Service", type: "select", required: false });
  const nextPage = button("Next services", () => graphs.load({ namespace, pageToken: nextToken }));
  const graphs = new HistoryPanel("/v1/usage/history/workloads", {
    description: "Each line is the total of all replicas. A gap means that nothing was measured.",
    controls: [nextPage, service.element],
    onData: (history) => {
      nextToken = history.nextToken ?? "";
      nextPage.textContent = nextToken ? "Next services" : "First services";
      if (nextToken) nextPage.hidden = false;
    },
  });

  function updateOptions() {
    const records = [...store.workloads.values()].map(({ record }) => record);
    const existing = records.filter((record) => record.namespace === namespace).map((record) => record.name);
    const names = [...new Set(["", workload, ...existing])].sort();
    setOptions(service.input, names.map((name) => [name, name || "All services"]), workload);
  }

  function take(query) {
    workload = query.workload ?? "";
    updateOptions();
    nextPage.hidden = true;
    graphs.load({ namespace, workload });
  }

  service.input.addEventListener("change", () => {
    take({ workload: service.read() });
    keep({ workload });
  });
  const unsubscribe = store.on(["workloads", "listed"], updateOptions);
  take(values);
  const end = () => {
    unsubscribe();
    graphs.end();
  };
  return { title: "Graphs", element: graphs.element, take, end };
}
