import { MediaQuery } from "svelte/reactivity";
import { recall, remember } from "./storage";

const prefersDark = new MediaQuery("prefers-color-scheme: dark");
const system = () => (prefersDark.current ? "dark" : "light");
let chosen = $state(recall("theme"));

export const theme = {
  get name(): string {
    return chosen || system();
  },

  get other(): string {
    return this.name === "dark" ? "light" : "dark";
  },

  /** Switching back to the system's theme follows the system again. */
  toggle(): void {
    chosen = this.other === system() ? "" : this.other;
    remember("theme", chosen, "localStorage");
  },
};
