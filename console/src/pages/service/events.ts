import type { GetHistoryResponse, Signal, SizePoint } from "../../gen/tidemark/v1/history_service_pb";
import type { Override, Signature } from "../../gen/tidemark/v1/override_service_pb";
import { ScalingOutcome } from "../../gen/tidemark/v1/recommendation_pb";
import { seconds, sentence } from "../../lib/format";
import { byValue, choice, type Tone } from "../../lib/labels";
import { describeKind, describePeriod, isHold, signer, subjectOf } from "../../lib/overrides";
import { authorsOf, changesOf } from "../../lib/resizes";
import { cpu, describeChange, describeReturn, memory, replicas, show, type Resource } from "../../lib/resources";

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
/** The title of every shortage of CPU. */
export const surge = "Surge";
/** The title of a change of replicas alone. */
export const scaled = "Scaled";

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
  ["memory_pressure_bytes", { title: "Thrashing", tone: "warn", verb: "had too little page cache, and waited for its disk" }],
  ["direct_reads_percent", { title: "Direct reads", tone: "warn", verb: "lost much time to reads that bypass the page cache" }],
  ["replica_crash", { title: "Crash", tone: "warn", verb: "exited with an error" }],
]);

/** What a replica did, in words that the signal's amount of CPU follows. */
const surgeKinds = new Map([
  ["cpu_near_limit_cores", "was near its CPU limit, using"],
  ["cpu_throttled_cores", "was throttled at a limit of"],
  ["cpu_saturated_cores", "was throttled most of the time at a limit of"],
  ["cpu_starved_cores", "waited for CPU on a busy node, with a request of"],
]);

function ofSignal(signal: Signal): Event {
  const time = seconds(signal.signalTime);
  const replica = signal.replica ? `Replica ${signal.replica}` : "A replica";
  const shortage = surgeKinds.get(signal.metric);
  if (shortage) {
    const text = `${replica} ${shortage} ${show(cpu, signal, "an unknown amount")}`;
    return { time, title: surge, tone: "warn", text, reasons: [], marks: [cpu] };
  }
  const known = signalKinds.get(signal.metric);
  const { title, tone, verb } = known ?? { title: "Signal", tone: "plain", verb: `reported ${signal.metric}` };
  const limit = known && signal.memoryBytes ? ` at a limit of ${show(memory, signal)}` : "";
  return {
    time,
    title,
    tone,
    text: `${replica} ${verb}${limit}`,
    reasons: [],
    marks: known ? [memory] : [],
  };
}

function ofResize(before: SizePoint, after: SizePoint): Event {
  const time = seconds(after.changeTime);
  // Without replicas a service is asleep or deleted, and a deleted one may have no requests.
  if (!before.size?.replicas !== !after.size?.replicas) {
    const text = `Replicas ${show(replicas, before.size, "0")} → ${show(replicas, after.size, "0")}`;
    return { time, title: scaled, tone: "plain", text, reasons: [], marks: [replicas] };
  }
  const changes = changesOf(before, after);
  const marks = changes.map(({ resource }) => resource);
  const isRevert = after.changes.some(({ cause }) => cause === "SCALE_DOWN_REVERTED");
  const title = changes.every(({ resource }) => resource === replicas) ? scaled : "Resized";
  const returns = changes.some(({ resource }) => resource === cpu) && describeReturn(after.size, after.limits, after.lastingCpu);
  const authors = authorsOf(after);
  return {
    time,
    title: isRevert ? "Reverted" : title,
    tone: isRevert ? "warn" : "info",
    text:
      changes.map(({ text }) => text).join(", ") +
      (returns ? ` (temporary: the ${returns})` : "") +
      (authors && `, by ${authors}`),
    reasons: after.sentence ? [after.sentence] : [],
    marks,
  };
}

/** Returns the decisions about a hold or a pin, and its start and end if they lie before a time. */
function ofOverride(override: Override, now: number): Event[] {
  const { created, released } = override;
  const what = describeKind(override) + (override.service ? "" : ` (${subjectOf(override)})`);
  const event = (time: number, title: string, text: string, signature?: Signature): Event => ({
    time,
    title,
    tone: "info",
    text: text + (signer(signature) && `, by ${signer(signature)}`),
    reasons: signature?.reason ? [signature.reason] : [],
    marks: [],
  });
  const [made, start, end] = [seconds(created?.signTime), seconds(override.startTime), seconds(override.endTime)];
  const events = [event(made, isHold(override) ? "Hold" : "Pin", `${what} ${describePeriod(override, made)}`, created)];
  const last = seconds(released?.signTime) || now;
  if (start > made && start < last) events.push(event(start, "Began", what));
  if (released) events.push(event(last, "Released", `Was: ${what}`, released));
  else if (end && end <= now) events.push(event(end, "Ended", `Was: ${what}`));
  return events;
}

const moved = { text: "Moved to another node", tone: "warn" } as const;

const routine = "ROUTINE";

/** Returns the events within a history's time range, the newest first. Routine changes show only in the charts. */
export function eventsOf(history: GetHistoryResponse): Event[] {
  const { startTime, endTime, signals, sizes, recommendations, reports, overrides, releaseRaises } = history;
  const events = [...signals.map(ofSignal), ...overrides.flatMap((override) => ofOverride(override, seconds(endTime)))];
  for (const { changeTime, current, recommended, summary, reasons } of recommendations) {
    const text = describeChange(current, recommended);
    if (text && !reasons.some(({ code }) => code === routine))
      events.push({
        time: seconds(changeTime),
        title: "Recommended",
        tone: "plain",
        text,
        reasons: summary ? [summary.sentence] : [],
        marks: [],
      });
  }
  for (const [i, after] of sizes.entries()) {
    const before = sizes[i - 1];
    const event = before && ofResize(before, after);
    const isRoutine = after.changes.length > 0 && after.changes.every(({ cause }) => cause === routine);
    if (event?.marks.length && !isRoutine) events.push(event);
  }
  for (const { changeTime, release, sentence: why } of releaseRaises) {
    const text = `Only the pods of the release ${release}`;
    events.push({ time: seconds(changeTime), title: "Resized", tone: "info", text, reasons: [why], marks: [memory] });
  }
  for (const { outcome, agent, message, reportTime, movedReplica } of reports) {
    const { text: title, tone } = movedReplica ? moved : byValue(outcomes, outcome);
    const text = agent ? `Reported by the agent ${agent}` : "Reported by an agent";
    events.push({ time: seconds(reportTime), title, tone, text, reasons: message ? [sentence(message)] : [], marks: [] });
  }
  return events
    .filter(({ time }) => time >= seconds(startTime))
    .sort((a, b) => a.time - b.time)
    .reverse();
}
