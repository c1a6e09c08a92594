import { RunState, type Run } from "../../gen/tidemark/v1/run_service_pb";
import { seconds } from "../../lib/format";
import { choice } from "../../lib/labels";

export const runStates = [
  choice(RunState.RUNNING, "running", "Running", "info"),
  choice(RunState.COMPLETE, "complete", "Complete", "good"),
  choice(RunState.FAILED, "failed", "Failed", "bad"),
  choice(RunState.LOST, "lost", "Lost", "bad"),
  choice(RunState.REPLACED, "replaced", "Replaced", "warn"),
  choice(RunState.SKIPPED, "skipped", "Skipped"),
  choice(RunState.MISSED, "missed", "Missed", "warn"),
];

export const wasStarted = (run: Run): boolean => run.state !== RunState.SKIPPED && run.state !== RunState.MISSED;

/** Returns when a run ended, or the last of the slots that were not started. */
export function endTime(run: Run, now: number): number {
  if (run.state === RunState.RUNNING) return now;
  return seconds(wasStarted(run) ? run.reportTime : run.lastSlotTime);
}
