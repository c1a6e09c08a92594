// Package externalscaler is the generated code of the gRPC service by which KEDA calls an external scaler.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package externalscaler
