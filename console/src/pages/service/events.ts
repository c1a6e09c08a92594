import type { GetHistoryResponse, PastRecommendation, Signal, SizePoint } from "../../gen/tidemark/v1/history_service_pb";
import { ScalingOutcome } from "../../gen/tidemark/v1/recommendation_pb";
import { seconds, sentence } from "../../lib/format";
import { byValue, choice, isOutOfMemory, isWait, reasonText, type Tone } from "../../lib/labels";
import { amount, changed, cpu, describeChange, memory, show, type Resource } from "../../lib/resources";

/** Something that happened to a service. */
export interface Event {
  time: number;
  title: string;
  tone: Tone;
  text: string;
  reasons: string[];
  /** The charts that have a mark for it. */
  marks: Resource[];
}

export const oomKill = "OOM kill";

export const outcomes = [
  choice(ScalingOutcome.APPLIED, "applied", "Applied", "good"),
  choice(ScalingOutcome.DEFERRED, "deferred", "Deferred"),
  choice(ScalingOutcome.REFUSED, "refused", "Refused", "warn"),
  choice(ScalingOutcome.FAILED, "failed", "Failed", "warn"),
];

const signalKinds = new Map<string, { title: string; tone: Tone; verb: string }>([
  ["memory_kill_bytes", { title: oomKill, tone: "bad", verb: "was OOM-killed" }],
  ["memory_refusal_bytes", { title: "Out of memory", tone: "bad", verb: "rejected requests" }],
  ["memory_near_limit_bytes", { title: "Near the limit", tone: "warn", verb: "was about to run out of memory" }],
  ["memory_eviction", { title: "Eviction", tone: "warn", verb: "was evicted under node memory pressure" }],
]);

function ofSignal(signal: Signal, recommendations: PastRecommendation[]): Event {
  const time = seconds(signal.signalTime);
  const known = signalKinds.get(signal.metric);
  const { title, tone, verb } = known ?? { title: "Signal", tone: "plain", verb: `reported ${signal.metric}` };
  const limit = known && signal.memoryBytes ? ` at a limit of ${show(memory, signal)}` : "";
  const answer = recommendations.find((r) => seconds(r.changeTime) >= time && r.reasons.some(isOutOfMemory));
  return {
    time,
    title,
    tone,
    text: `${signal.replica ? `Replica ${signal.replica}` : "A replica"} ${verb}${limit}`,
    reasons: tone === "bad" && answer ? answer.reasons.filter(isOutOfMemory).map(reasonText) : [],
    marks: known ? [memory] : [],
  };
}

function ofResize(before: SizePoint, after: SizePoint, recommendations: PastRecommendation[]): Event {
  const time = seconds(after.changeTime);
  if (!before.size?.replicas || !after.size?.replicas) {
    return {
      time,
      title: after.size?.replicas ? "Created" : "Deleted",
      tone: "plain",
      text: "",
      reasons: [],
      marks: [memory, cpu],
    };
  }
  const limits =
    before.limits && after.limits ? [memory, cpu].filter((r) => amount(r, before.limits) !== amount(r, after.limits)) : [];
  const texts = limits.map((r) => `${r.name} limit ${show(r, before.limits, "none")} → ${show(r, after.limits, "none")}`);
  const asked = recommendations.findLast((r) => seconds(r.changeTime) <= time);
  const wasAskedFor = asked && changed(after.size, asked.target).length === 0;
  return {
    time,
    title: "Resized",
    tone: "info",
    text: [describeChange(before.size, after.size), ...texts].filter(Boolean).join(", "),
    reasons: wasAskedFor ? asked.reasons.filter((reason) => !isWait(reason)).map(reasonText) : [],
    marks: [...changed(before.size, after.size), ...limits],
  };
}

/** Returns the events within a history's time range, the newest first. */
export function eventsOf({ startTime, signals, sizes, recommendations, reports }: GetHistoryResponse): Event[] {
  const events = signals.map((signal) => ofSignal(signal, recommendations));
  for (const { changeTime, current, recommended, reasons } of recommendations) {
    const text = describeChange(current, recommended);
    if (text)
      events.push({
        time: seconds(changeTime),
        title: "Recommended",
        tone: "plain",
        text,
        reasons: reasons.map(reasonText),
        marks: [],
      });
  }
  for (const [i, after] of sizes.entries()) {
    const before = sizes[i - 1];
    const event = before && ofResize(before, after, recommendations);
    if (event?.marks.length) events.push(event);
  }
  for (const { outcome, agent, message, reportTime } of reports) {
    const { text: title, tone } = byValue(outcomes, outcome);
    const text = agent ? `Reported by the agent ${agent}` : "Reported by an agent";
    events.push({ time: seconds(reportTime), title, tone, text, reasons: message ? [sentence(message)] : [], marks: [] });
  }
  return events
    .filter(({ time }) => time >= seconds(startTime))
    .sort((a, b) => a.time - b.time)
    .reverse();
}
