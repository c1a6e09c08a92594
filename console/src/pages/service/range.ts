// The time range of a service's page: `range=24h` in the URL, or `from` and optionally `to` in seconds since 1970.
import type { GetHistoryResponse } from "../../gen/tidemark/v1/history_service_pb";
import type { Fields } from "../../lib/api";
import { seconds } from "../../lib/format";
import type { Params } from "../../lib/router.svelte";

export const day = 86400;
export const defaultRange = "8d";
export const ranges = new Map([
  ["1h", 3600],
  ["6h", 6 * 3600],
  ["24h", day],
  ["8d", 8 * day],
  ["30d", 30 * day],
  ["90d", 90 * day],
]);

export const clamp = (value: number, low: number, high: number): number => Math.min(Math.max(value, low), high);

export const parseTime = (text: string | undefined): number | undefined =>
  /^\d{1,10}$/.test(text ?? "") ? Number(text) : undefined;

/** Returns a range below the default one if it has all usage and signals, as on a service's first day. */
export function fittingRange({ usage, signals, endTime }: GetHistoryResponse): string {
  const first = Math.min(seconds(usage[0]?.startTime), seconds(signals[0]?.signalTime ?? endTime));
  return [...ranges].find(([, length]) => length <= day && length >= seconds(endTime) - first)?.[0] ?? defaultRange;
}

/** Returns the fields of a GetHistoryRequest. */
export function historyFields(range: string, from: number | undefined, to: number | undefined): Fields {
  const now = Date.now() / 1000;
  const end = Math.min(to ?? now, now);
  const period = from === undefined ? (ranges.get(range) ?? 8 * day) : clamp(Math.round(end - from), 60, 90 * day);
  return { period: `${period}s`, end_time: end < now ? new Date(end * 1000).toISOString() : undefined };
}

export const between = (from: number, to?: number): Params => ({ from: Math.floor(from), to: to && Math.ceil(to) });

export const around = (time: number): Params => between(time - 300, time + 300);
