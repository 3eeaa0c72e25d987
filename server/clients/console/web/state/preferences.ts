// The choices that a browser keeps across visits.
import { saved } from "../api/saved";
import { remembered, Store } from "./store";

/** "system", "light" or "dark". */
export const themeChoice = remembered("localStorage", "theme", "system");
/** "relative", "local" or "utc". A report is read later and elsewhere, so "5 min ago" would mislead there. */
export const timeChoice = saved ? new Store("utc") : remembered("localStorage", "time", "relative");
/** The theme in effect. Canvases subscribe to it, because CSS does not repaint them. */
export const theme = new Store("light");

export function followTheme(): void {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const apply = () => {
    const systemTheme = system.matches ? "dark" : "light";
    const name = themeChoice.get() === "system" ? systemTheme : themeChoice.get();
    document.documentElement.dataset.theme = name;
    theme.set(name);
  };
  system.addEventListener("change", apply);
  themeChoice.subscribe(apply);
  apply();
}
