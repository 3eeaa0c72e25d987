// Routes have the form #/page?name=value. They follow the "#", so a proxy needs no rules for them. Names are always
// parameters, so no character in a name has a meaning.
import { takeJobToken } from "../api/client";
import { Store, useStore } from "./store";

export type Parameters = Record<string, string | undefined>;

export interface Route {
  page: string;
  parameters: Parameters;
}

function parse(): Route {
  const [, page = "", query = ""] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  const { token, ...parameters } = Object.fromEntries(new URLSearchParams(query));
  if (token !== undefined) {
    // The agents of an embedded job print it in the address. It must not get into bookmarks and copied links.
    takeJobToken(token);
    history.replaceState(null, "", link(page, parameters));
  }
  return { page, parameters };
}

const route = new Store(parse());
addEventListener("hashchange", () => route.set(parse()));

export function useRoute(): Route {
  return useStore(route);
}

/** Empty parameters are left out. */
export function link(page: string, parameters: Parameters = {}): string {
  const query = Object.entries(parameters)
    .filter(([, value]) => value)
    .map(([name, value = ""]) => `${name}=${encodeURIComponent(value).replaceAll("%2F", "/")}`);
  return `#/${page}${query.length > 0 ? "?" : ""}${query.join("&")}`;
}

/** A link to the present page with some parameters changed. */
export function linkHere(changes: Parameters): string {
  return link(route.get().page, { ...route.get().parameters, ...changes });
}

export function go(target: string): void {
  location.hash = target;
  route.set(parse());
}

/** Adds no entry to the browser's history, which suits typing in a filter. */
export function replace(target: string): void {
  history.replaceState(null, "", target);
  route.set(parse());
}

/** Returns the parameter if it is one of the choices, and otherwise the first choice. */
export function choose<Choice extends string>(
  value: string | undefined,
  choices: readonly [Choice, ...Choice[]],
): Choice {
  return choices.find((choice) => choice === value) ?? choices[0];
}
