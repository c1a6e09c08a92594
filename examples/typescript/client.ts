// Evaluates a service, and then prints every change of any recommendation. See docs/api/clients.md.
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { create, equals } from "@bufbuild/protobuf";
import { type Client, Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { ErrorInfoSchema } from "./gen/google/rpc/error_details_pb.js";
import { type Recommendation, SizeSchema } from "./gen/tidemark/v1/recommendation_pb.js";
import { RecommendationService } from "./gen/tidemark/v1/recommendation_service_pb.js";

type Tidemark = Client<typeof RecommendationService>;

const permanent = [Code.InvalidArgument, Code.Unauthenticated, Code.PermissionDenied];

function connect(): Tidemark {
  const { TIDEMARK_SERVER: server, TIDEMARK_TOKEN: token, TIDEMARK_TLS: tls, TIDEMARK_TLS_CA: ca } = process.env;
  const usesTLS = Boolean(ca) || tls === "true";
  const isLoopback = !server || /^(localhost|127\.0\.0\.1|\[::1\]):\d+$/.test(server);
  if (token && !usesTLS && !isLoopback && process.env.TIDEMARK_INSECURE_TOKEN !== "true") {
    throw new Error("the token would travel in clear text: set TIDEMARK_TLS=true, or TIDEMARK_INSECURE_TOKEN=true");
  }
  const authorize: Interceptor = (next) => (request) => {
    request.header.set("authorization", `Bearer ${token}`);
    return next(request);
  };
  const transport = createGrpcTransport({
    baseUrl: `${usesTLS ? "https" : "http"}://${server || "localhost:8433"}`,
    nodeOptions: ca ? { ca: readFileSync(ca) } : {},
    interceptors: token ? [authorize] : [],
    pingIntervalMs: 20_000, // detects a dead connection
  });
  return createClient(RecommendationService, transport);
}

/** Says what to do now. That is always `target`: unlike `recommended`, it respects holds and the brake. */
function describe(recommendation: Recommendation): string {
  const { service, reasons, current = create(SizeSchema), target = current } = recommendation;
  const action = equals(SizeSchema, target, current) ? "keep" : "resize to";
  const size = `${target.replicas} x ${target.cpuMillis}m, ${target.memoryBytes >> 20n}Mi`;
  return `${service}: ${action} ${size} (${reasons.map((reason) => reason.code).join(", ")})`;
}

/** Prints changes until an error that a retry cannot fix. */
async function watch(client: Tidemark): Promise<never> {
  const known = new Set<string>();
  let resumeToken = "";
  for (;;) {
    // Changes wait for `synced`, because a later message may withdraw them. null is a removal.
    const changes = new Map<string, Recommendation | null>();
    let synced = false;
    try {
      for await (const { event } of client.watchRecommendations({ resumeToken })) {
        switch (event.case) {
          case "snapshotBegin": // a service that the snapshot leaves out is gone
            for (const service of known) changes.set(service, null);
            break;
          case "recommendation":
            changes.set(event.value.service, event.value);
            break;
          case "removed":
            changes.set(event.value, null);
            break;
          case "synced":
            for (const [service, recommendation] of changes) {
              if (recommendation) {
                known.add(service);
                console.log("changed", describe(recommendation));
              } else if (known.delete(service)) {
                console.log("removed", service);
              }
            }
            changes.clear();
            resumeToken = event.value.resumeToken;
            if (!synced) console.log("synced");
            synced = true;
        }
      }
    } catch (error) {
      if (!(error instanceof ConnectError) || permanent.includes(error.code)) throw error;
      // A hold cannot arrive now, so apply nothing until the next `synced`.
      console.log("interrupted:", error.rawMessage);
    }
    await sleep(500 + Math.random() * 1000);
  }
}

const service = process.argv[2];
if (!service) {
  console.error("usage: client SERVICE");
  process.exit(1);
}
try {
  const client = connect();
  const fresh = await client.evaluate({ service }, { timeoutMs: 30_000 });
  if (fresh.recommendation) console.log("evaluated", describe(fresh.recommendation));

  const stored = await client.getRecommendation({ service }, { timeoutMs: 30_000 });
  if (stored.recommendation) console.log("stored", describe(stored.recommendation));

  await watch(client);
} catch (error) {
  if (!(error instanceof ConnectError)) throw error;
  const info = error.findDetails(ErrorInfoSchema).find(({ domain }) => domain === "tidemark.dev");
  console.error(`${info?.reason ?? Code[error.code]}: ${error.rawMessage}`);
  process.exit(1);
}
