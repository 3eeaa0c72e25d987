// A value outside of React that components can subscribe to.
import { useSyncExternalStore } from "react";

export class Store<Value> {
  private readonly listeners = new Set<() => void>();

  constructor(private value: Value) {}

  readonly get = (): Value => this.value;

  set(value: Value): void {
    this.value = value;
    for (const listener of this.listeners) listener();
  }

  readonly subscribe = (listener: () => void): (() => void) => {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  };
}

export function useStore<Value>(store: Store<Value>): Value {
  return useSyncExternalStore(store.subscribe, store.get);
}

/** A store that the browser remembers. If the browser forbids that, the value lasts until the page is left. */
export function remembered(storage: "localStorage" | "sessionStorage", name: string, initial: string): Store<string> {
  const key = `rallypoint.${name}`;
  const store = new Store(initial);
  try {
    const area = window[storage];
    store.set(area.getItem(key) ?? initial);
    store.subscribe(() => (store.get() === initial ? area.removeItem(key) : area.setItem(key, store.get())));
  } catch {
    // Storage is switched off.
  }
  return store;
}
