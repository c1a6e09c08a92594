"""Evaluates a service, and then prints every change of any recommendation. See docs/api/clients.md."""

import os
import random
import re
import sys
import time
from pathlib import Path

import grpc
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status
from tidemark.v1 import recommendation_service_pb2 as api
from tidemark.v1.recommendation_pb2 import Recommendation
from tidemark.v1.recommendation_service_pb2_grpc import RecommendationServiceStub

TOKEN = os.getenv("TIDEMARK_TOKEN")
METADATA = (("authorization", f"Bearer {TOKEN}"),) if TOKEN else ()
PERMANENT = {grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED}


def connect() -> grpc.Channel:
    server = os.getenv("TIDEMARK_SERVER") or "localhost:8433"
    options = [
        ("grpc.keepalive_time_ms", 20_000),  # detects a dead connection
        ("grpc.http2.max_pings_without_data", 0),  # a watch sends no data
        ("grpc.max_reconnect_backoff_ms", 3_000),  # the default is two minutes
    ]
    ca = os.getenv("TIDEMARK_TLS_CA")
    if ca or os.getenv("TIDEMARK_TLS") == "true":
        credentials = grpc.ssl_channel_credentials(Path(ca).read_bytes() if ca else None)
        return grpc.secure_channel(server, credentials, options)
    is_loopback = re.fullmatch(r"(localhost|127\.0\.0\.1|\[::1\]):\d+", server)
    if TOKEN and not is_loopback and os.getenv("TIDEMARK_INSECURE_TOKEN") != "true":
        sys.exit("the token would travel in clear text: set TIDEMARK_TLS=true, or TIDEMARK_INSECURE_TOKEN=true")
    return grpc.insecure_channel(server, options)


def describe(recommendation: Recommendation) -> str:
    """Says what to do now. That is always `target`: unlike `recommended`, it respects holds and the brake."""
    target = recommendation.target
    action = "keep" if target == recommendation.current else "resize to"
    size = f"{target.replicas} x {target.cpu_millis}m, {target.memory_bytes >> 20}Mi"
    reasons = ", ".join(reason.code for reason in recommendation.reasons)
    return f"{recommendation.service}: {action} {size} ({reasons})"


def error_reason(error: grpc.RpcError) -> str | None:
    """Returns why the server refused a call, or None for errors of gRPC itself."""
    trailers = dict(error.trailing_metadata() or ())
    for detail in Status.FromString(trailers.get("grpc-status-details-bin", b"")).details:
        info = ErrorInfo()
        if detail.Unpack(info) and info.domain == "tidemark.dev":
            return info.reason
    return None


def report(changes: dict[str, Recommendation | None], known: set[str]) -> None:
    for service, recommendation in changes.items():
        if recommendation is not None:
            known.add(service)
            print("changed", describe(recommendation))
        elif service in known:
            known.remove(service)
            print("removed", service)


def watch(client: RecommendationServiceStub) -> None:
    """Prints changes until an error that a retry cannot fix."""
    known: set[str] = set()
    request = api.WatchRecommendationsRequest()
    while True:
        # Changes wait for `synced`, because a later message may withdraw them. None is a removal.
        changes: dict[str, Recommendation | None] = {}
        synced = False
        try:
            event: api.WatchRecommendationsResponse
            for event in client.WatchRecommendations(request, metadata=METADATA, wait_for_ready=True):
                match event.WhichOneof("event"):
                    case "snapshot_begin":  # a service that the snapshot leaves out is gone
                        changes = dict.fromkeys(known)
                    case "recommendation":
                        changes[event.recommendation.service] = event.recommendation
                    case "removed":
                        changes[event.removed] = None
                    case "synced":
                        report(changes, known)
                        changes.clear()
                        request.resume_token = event.synced.resume_token
                        if not synced:
                            print("synced")
                        synced = True
        except grpc.RpcError as error:
            if error.code() in PERMANENT:
                raise
            # A hold cannot arrive now, so apply nothing until the next `synced`.
            print("interrupted:", error.details())
        time.sleep(random.uniform(0.5, 1.5))


def main(service: str) -> None:
    with connect() as channel:
        client = RecommendationServiceStub(channel)
        fresh = client.Evaluate(api.EvaluateRequest(service=service), metadata=METADATA, timeout=30)
        print("evaluated", describe(fresh.recommendation))

        stored = client.GetRecommendation(api.GetRecommendationRequest(service=service), metadata=METADATA, timeout=30)
        print("stored", describe(stored.recommendation))

        watch(client)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: client SERVICE")
    try:
        main(sys.argv[1])
    except grpc.RpcError as error:
        sys.exit(f"{error_reason(error) or error.code().name}: {error.details()}")
    except KeyboardInterrupt:
        sys.exit(130)
