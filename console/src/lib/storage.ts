// A browser that blocks cookies throws on any use of storage. The console then forgets its settings on reload.

type Area = "sessionStorage" | "localStorage";

// Servers under different paths of one host have different tokens.
const key = (name: string) => `tidemark:${location.pathname}:${name}`;

export function recall(name: string): string {
  try {
    return sessionStorage.getItem(key(name)) ?? localStorage.getItem(key(name)) ?? "";
  } catch {
    return "";
  }
}

/** Stores a value, or removes it if it is empty. */
export function remember(name: string, value: string, area: Area): void {
  try {
    sessionStorage.removeItem(key(name));
    localStorage.removeItem(key(name));
    if (value) window[area].setItem(key(name), value);
  } catch (error) {
    console.warn(`The ${name} cannot be stored.`, error);
  }
}
