// The entry point, from which esbuild makes console.js and console.css.
import { createRoot } from "react-dom/client";
import { startPolling } from "./api/poll";
import { saved } from "./api/saved";
import { App } from "./app";
import { SavedApp } from "./saved_app";
import { followTheme } from "./state/preferences";
import "./styles/theme.css";
import "./styles/shell.css";
import "./styles/controls.css";
import "./styles/panels.css";
import "./styles/tables.css";
import "./styles/charts.css";

followTheme();
if (!saved) startPolling();
const root = document.getElementById("console");
if (root) createRoot(root).render(saved ? <SavedApp {...saved} /> : <App />);
