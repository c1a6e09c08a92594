import type { Group, Recommendation } from "../gen/tidemark/v1/recommendation_pb";
import * as format from "./format";

/** A size, limits or usage. */
export interface Amounts {
  cpuMillis?: number;
  memoryBytes?: bigint;
  replicas?: number;
}

export interface Resource {
  /** As the steps of an explanation name it. */
  key: string;
  name: string;
  field: keyof Amounts;
  format(amount: number): string;
}

export const cpu: Resource = { key: "cpu", name: "CPU", field: "cpuMillis", format: format.cpu };
export const memory: Resource = { key: "memory", name: "Memory", field: "memoryBytes", format: format.memory };
export const replicas: Resource = { key: "replicas", name: "Replicas", field: "replicas", format: format.number };
export const resources = [memory, cpu, replicas];

/** Returns 0 for an amount that is unknown or not set. */
export const amount = (resource: Resource, of: Amounts | undefined): number => Number(of?.[resource.field] ?? 0);

export const show = (resource: Resource, of: Amounts | undefined, absent = "–"): string =>
  amount(resource, of) ? resource.format(amount(resource, of)) : absent;

/** Returns the resources of which `to` has another, known amount. */
export const changed = (from: Amounts | undefined, to: Amounts | undefined): Resource[] =>
  resources.filter((resource) => amount(resource, to) && amount(resource, to) !== amount(resource, from));

export const describeChange = (from: Amounts | undefined, to: Amounts | undefined): string =>
  changed(from, to)
    .map((resource) => `${resource.name} ${show(resource, from, "none")} → ${show(resource, to)}`)
    .join(", ");

/** Lists the groups whose target or recommended size is not the current one: "Group small: 1 → 2 replicas". */
export const describeGroups = (groups: Group[], to: "target" | "recommended"): string =>
  groups
    .filter((group) => resources.some((resource) => amount(resource, group.current) !== amount(resource, group[to])))
    .map((group) => {
      const [has, gets] = [amount(replicas, group.current), amount(replicas, group[to])];
      return `Group ${group.name}: ${has === gets ? describeChange(group.current, group[to]) : `${has} → ${gets} replicas`}`;
    })
    .join(", ");

export const groupReplicas = (groups: Group[], of: "current" | "recommended"): number =>
  groups.reduce((sum, group) => sum + amount(replicas, group[of]), 0);

/** Returns the name of the main container's service. */
export function mainService({ service, workload }: Recommendation): string {
  return workload && service.endsWith(`:${workload.container}`) ? service.slice(0, service.lastIndexOf(":")) : service;
}
