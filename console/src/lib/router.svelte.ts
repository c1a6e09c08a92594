// The route is the URL's fragment, so the console works under any path without knowing it.

export type Params = Record<string, string | number | undefined>;

let hash = $state(location.hash);
addEventListener("hashchange", () => (hash = location.hash));

function split(): [path: string, query: string] {
  const [path = "", ...query] = hash.slice(1).split("?");
  return [path || "/", query.join("?")];
}

export const route = {
  get path(): string {
    return split()[0];
  },

  /** The service whose page is open, if any. */
  get service(): string | undefined {
    const name = /^\/services\/(.+)/.exec(this.path)?.[1];
    try {
      return name && decodeURIComponent(name);
    } catch {
      return name; // typed with a bare %
    }
  },

  get params(): Record<string, string | undefined> {
    return Object.fromEntries(new URLSearchParams(split()[1]));
  },

  /** Returns a link to this page with some parameters changed. Undefined removes one. */
  with(changes: Params): string {
    return link(this.path, { ...this.params, ...changes });
  },

  open(href: string): void {
    location.assign(href);
    hash = location.hash;
  },

  push(changes: Params): void {
    this.open(this.with(changes));
  },

  /** Like push, without an entry for the back button. */
  replace(changes: Params): void {
    location.replace(this.with(changes));
    hash = location.hash;
  },
};

export function link(path: string, params: Params = {}): string {
  const pairs = Object.entries(params).flatMap(([name, value]) => (value === undefined ? [] : [[name, String(value)]]));
  return `#${path}${pairs.length ? "?" : ""}${new URLSearchParams(pairs)}`;
}

export function serviceLink(service: string, params?: Params): string {
  return link(`/services/${encodeURIComponent(service).replaceAll("%2F", "/").replaceAll("%3A", ":")}`, params);
}

/** Returns the number in the parameter "page", from 1. */
export function pageNumber(): number {
  return Math.min(Math.max(parseInt(route.params.page ?? "") || 1, 1), 1e6);
}
