// Every line of a chart is a step function: a value holds until the next one.
import type { GetHistoryResponse, SizePoint, UsagePoint } from "../../gen/tidemark/v1/history_service_pb";
import type { Recommendation } from "../../gen/tidemark/v1/recommendation_pb";
import { seconds } from "../../lib/format";
import { amount, changed, cpu, memory, type Amounts, type Resource } from "../../lib/resources";

type Step = [time: number, value: number | null];

/**
 * In the order of drawing. The page cache lies on top of the usage, so its values are the sum of both. Peaks are the
 * highest samples of CPU, where the usage is a median of ten minutes. The guide extends a pending recommendation over the past, to
 * compare it with the usage.
 */
export const lineKinds = ["cache", "usage", "guide", "recommended", "request", "limit", "peak", "setting", "simulated"] as const;
export type LineKind = (typeof lineKinds)[number];
export type Lines = Record<LineKind, Step[]>;

export function linesOf(
  resource: Resource,
  history: GetHistoryResponse,
  latest: Recommendation | undefined,
  simulated: SizePoint[],
): Lines {
  const step = (time: number, of: Amounts | undefined): Step => [time, amount(resource, of) || null];
  const ofSizes = (sizes: SizePoint[], field: "size" | "limits") =>
    sizes.map((point) => step(seconds(point.changeTime), point.size?.replicas ? point[field] : undefined));

  const recommended = history.recommendations.map((r) => step(seconds(r.changeTime), r.recommended));
  if (recommended.length === 0 && latest?.revision) {
    recommended.push(step(Number(latest.revision) / 1e6, latest.recommended)); // unchanged for longer than history is kept
  }
  const ofUsage = (valueOf: (point: UsagePoint) => number | bigint | undefined) =>
    history.usage.flatMap((point): Step[] => {
      const [start, value] = [seconds(point.startTime), valueOf(point)];
      return value === undefined
        ? []
        : [
            [start, Number(value)],
            [start + point.seconds, null],
          ];
    });
  const limit = ofSizes(history.sizes, "limits");
  // Usage and cache are the highest of an interval each, so their sum may be above a limit that it never was.
  const withCache = ({ startTime, memoryBytes, pageCacheBytes, seconds: length }: UsagePoint) => {
    if (resource !== memory || memoryBytes === undefined || pageCacheBytes === undefined) return undefined;
    const most = limit.findLast(([time]) => time < seconds(startTime) + length)?.[1] ?? Infinity;
    return Math.max(Number(memoryBytes), Math.min(Number(memoryBytes + pageCacheBytes), most));
  };
  const hasPeaks = resource === cpu && history.usage.some((point) => point.cpuPeakMillis !== undefined);
  return {
    cache: ofUsage(withCache),
    peak: hasPeaks ? ofUsage((point) => point.cpuPeakMillis ?? point.cpuMillis) : [],
    usage: ofUsage((point) => (point as Amounts)[resource.field]),
    guide: changed(latest?.current, latest?.recommended).includes(resource) ? [step(0, latest?.recommended)] : [],
    recommended,
    request: ofSizes(history.sizes, "size"),
    limit,
    setting: resource === memory ? history.settings.map((s): Step => [seconds(s.changeTime), Number(s.bytes) || null]) : [],
    simulated: ofSizes(simulated, "size"),
  };
}

/** Returns the times from start to end at which any line changes, and the values of each line at them. */
export function align(lines: Lines, start: number, end: number): [number[], ...(number | null)[][]] {
  const inside = Object.values(lines).flatMap((steps) =>
    steps.map(([time]) => time).filter((time) => time > start && time < end),
  );
  const times = [...new Set([start, ...inside, end])].sort((a, b) => a - b);
  const columns = lineKinds.map((kind) => {
    const steps = lines[kind];
    let next = 0;
    return times.map((time) => {
      while ((steps[next]?.[0] ?? Infinity) <= time) next++;
      return steps[next - 1]?.[1] ?? null;
    });
  });
  return [times, ...columns];
}
