// What the tests write through the HTTP API. Usage is constant, so that no figure depends on the time of day.
import type { Server } from "./server";

type Amounts = [cores: number, gib: number];

interface Service {
  name: string;
  /** The memory limit equals the request. */
  requests: Amounts;
  /** In cores. The default is 16. */
  cpuLimit?: number;
  /** The requests until two hours ago, if they were different. */
  before?: Amounts;
  usage?: Amounts;
  replicas?: number;
  labels?: Record<string, string>;
}

export const orders: Service = {
  name: "shop/orders",
  requests: [2, 4],
  usage: [1.78, 3.25],
  replicas: 2,
  labels: { tier: "gold" },
};

// The default rule adds 8% to steady CPU and 15% to memory. It skips scale-downs of less than 5% of CPU or 15% of memory.
const services: Service[] = [
  orders,
  { name: "shop/orders:proxy", requests: [0.5, 0.5], usage: [0.45, 0.40625], replicas: 2 },
  { name: "shop/search", requests: [1, 2], usage: [1.5, 1.625] }, // needs 1.62 cores, which the agent refuses
  { name: "lab/warehouse", requests: [8, 32], usage: [2, 10], replicas: 3 }, // needs 2.16 cores and 11.5 GiB; observe-only
  { name: "bank/ledger", requests: [4, 8], before: [6, 8], usage: [1, 6.5], labels: { tier: "gold" } }, // needs 1.08 cores; cool-down
  { name: "trial/cache", requests: [1, 1], usage: [1.5, 0.8125] }, // its policy allows 1 core
];

const [minute, hour, day] = [60_000, 3_600_000, 86_400_000];
const amounts = ([cores, gib]: Amounts) => ({ cpuMillis: cores * 1000, memoryBytes: gib * 2 ** 30 });

function allocation({ name: service, replicas = 1, cpuLimit = 16, labels }: Service, requests: Amounts, ago = 0) {
  const [, namespace, name, container = "main"] = /^(\w+)\/(\w+)(?::(\w+))?$/.exec(service) ?? [];
  return {
    service,
    labels,
    size: { ...amounts(requests), replicas },
    limits: amounts([cpuLimit, requests[1]]),
    workload: name && { kind: "Deployment", namespace, name, container },
    changeTime: ago ? new Date(Date.now() - ago) : undefined,
  };
}

function slots({ name, usage, replicas = 1 }: Service) {
  if (!usage) return [];
  const length = 10 * minute;
  const newest = Math.floor(Date.now() / length) * length;
  return Array.from({ length: (8 * day) / length + 1 }, (_, i) => ({
    service: name,
    startTime: new Date(newest - i * length),
    ...amounts(usage),
    cpuTotalMillis: amounts(usage).cpuMillis * replicas,
    cpuThrottledSeconds: 0,
    cpuReplicas: replicas,
    memoryReplicas: replicas,
  }));
}

/** Creates services with 8 days of history, and waits for their recommendations. */
export async function addServices(server: Server, ...added: Service[]): Promise<void> {
  await server.call("usage", { slots: added.flatMap(slots) });
  const allocations = added.flatMap((s) => [
    allocation(s, s.before ?? s.requests, 9 * day),
    ...(s.before ? [allocation(s, s.requests, 2 * hour)] : []),
  ]);
  await server.call("sizes", { allocations });
  await Promise.all(added.map(({ name }) => server.call("evaluations", { service: name })));
}

export async function addFleet(server: Server): Promise<void> {
  await addServices(server, ...services);
  await report(server, "shop/search", "REFUSED", "the quota is used up");
}

/** Reports what an agent has done with the latest recommendation. */
export async function report(server: Server, service: string, outcome: string, message = ""): Promise<void> {
  const { revision } = (await server.call("evaluations", { service })).recommendation;
  await server.call("reports", { service, revision, outcome: `SCALING_OUTCOME_${outcome}`, message, agent: "platform" });
}

export async function kill(server: Server, { name, requests }: Service, replica = "orders-1"): Promise<void> {
  await server.call("samples", {
    samples: [{ service: name, replica, metric: "memory_kill_bytes", value: amounts(requests).memoryBytes }],
  });
}

/** Reports that a replica was throttled at its CPU limit, so many minutes ago. */
export async function throttle(server: Server, { name: service, cpuLimit: value }: Service, minutes = [0]): Promise<void> {
  const sample = { service, replica: "orders-1", metric: "cpu_saturated_cores", value };
  await server.call("samples", {
    samples: minutes.map((ago) => ({ ...sample, sampleTime: new Date(Date.now() - ago * minute) })),
  });
  await server.call("evaluations", { service });
}

/** Reports an hourly run in each state. The server itself replaces the first of the two running ones. */
export async function addRuns(server: Server, schedule: string, message = "past its deadline"): Promise<void> {
  const runs = [
    { state: "COMPLETE", succeeded: 6 },
    { state: "FAILED", succeeded: 4, failed: 2, message },
    { state: "LOST", succeeded: 3, reportTime: new Date(Date.now() - 5.5 * hour) },
    { state: "SKIPPED" },
    { state: "SKIPPED" },
    { state: "MISSED" },
    { state: "RUNNING", succeeded: 2 },
    { state: "RUNNING", succeeded: 1 },
  ];
  for (const [i, { state, ...rest }] of runs.entries()) {
    const slotTime = new Date(Date.now() - (runs.length - i) * hour);
    const slot = { schedule, timing: "every 1h0m0s", source: "test", slots: 1, slotTime, lastSlotTime: slotTime };
    await server.call("runs", {
      run: { ...slot, ...rest, state: `RUN_STATE_${state}`, completions: 6 },
      concurrencyPolicy: "CONCURRENCY_POLICY_REPLACE",
    });
  }
}
