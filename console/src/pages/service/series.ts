// Every line of a chart is a step function: a value holds until the next one.
import type { GetHistoryResponse, SizePoint } from "../../gen/tidemark/v1/history_service_pb";
import type { Recommendation } from "../../gen/tidemark/v1/recommendation_pb";
import { seconds } from "../../lib/format";
import { amount, changed, type Amounts, type Resource } from "../../lib/resources";

type Step = [time: number, value: number | null];

/** In the order of drawing. The guide extends a pending recommendation over the past, to compare it with the usage. */
export const lineKinds = ["usage", "guide", "recommended", "request", "limit", "simulated"] as const;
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
  return {
    usage: history.usage.flatMap((point): Step[] => {
      const [start, value] = [seconds(point.startTime), (point as Amounts)[resource.field]];
      return value === undefined
        ? []
        : [
            [start, Number(value)],
            [start + point.seconds, null],
          ];
    }),
    guide: changed(latest?.current, latest?.recommended).includes(resource) ? [step(0, latest?.recommended)] : [],
    recommended,
    request: ofSizes(history.sizes, "size"),
    limit: ofSizes(history.sizes, "limits"),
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
