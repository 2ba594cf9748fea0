// Types that JSDoc comments can use without an import.

/** The first argument of every view and dialog. */
interface Context {
  store: any;
  access: { namespaces: string[]; may(operation: string, namespace?: string): boolean };
  announce(text: string): void;
}

/** An object in a namespace, such as a workload. */
interface Target {
  namespace: string;
  name: string;
}
