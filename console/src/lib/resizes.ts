// Changes of size in words. The server says who has made them.
import { Author, type SizePoint } from "../gen/tidemark/v1/history_service_pb";
import { SizeOrigin } from "../gen/tidemark/v1/ingest_service_pb";
import { amount, cpu, replicas, resources, show, type Resource } from "./resources";

function describeResize(resource: Resource, before: SizePoint, after: SizePoint): string[] {
  const [request, limit] = (["size", "limits"] as const).map((field) => {
    const [from, to] = [before[field], after[field]];
    if (!from || !to) return "";
    if (amount(resource, from) === amount(resource, to)) return "";
    const none = resource === replicas ? "0" : "none";
    return `${show(resource, from, none)} → ${show(resource, to, none)}`;
  });
  if (request && resource === replicas) return [`Replicas ${request}`];
  if (request && request === limit) return [`${resource.name} request and limit ${request}`];
  return Object.entries({ request, limit }).flatMap(([name, change]) => (change ? [`${resource.name} ${name} ${change}`] : []));
}

/** Returns what has changed between two sizes, such as "Memory request 2 GiB → 4 GiB". */
export const changesOf = (before: SizePoint, after: SizePoint): { resource: Resource; text: string }[] =>
  resources.flatMap((resource) => describeResize(resource, before, after).map((text) => ({ resource, text })));

function nameOf(author: Author, origin: SizeOrigin): string {
  const isOwners = origin === SizeOrigin.OWNER;
  switch (author) {
    case Author.PERSON:
      return isOwners ? "its owner" : "a person";
    case Author.TIDEMARK:
      return isOwners ? "Tidemark, through its owner" : "Tidemark";
    case Author.PLAN:
      return "a pin or a minimum";
    case Author.TEMPLATE:
      return "its template";
    default:
      return "";
  }
}

/** Names those who have made a change, as `tidemark history` does. It is empty if nobody is known. */
export function authorsOf({ changes, origin }: SizePoint): string {
  const names = new Set(changes.map(({ author, cause }) => (cause === "PINNED" ? "a person's pin" : nameOf(author, origin))));
  names.delete("");
  return [...names].join(" and ");
}

/** Reports whether a change is Tidemark's own, and more than temporary CPU that comes or goes. */
export function isUndoable(before: SizePoint | undefined, after: SizePoint): boolean {
  const hasTemporaryCPU = !!(before?.lastingCpu ?? after.lastingCpu);
  return after.changes.some(({ author, resource }) => author === Author.TIDEMARK && !(resource === cpu.key && hasTemporaryCPU));
}
