package gateway

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
)

// This file encodes and decodes the JSON of the HTTP API, including its error responses.

// codec writes each message as one line, like `tidemark get -o json`. When it reads, it refuses unknown fields and trailing text.
type codec struct{ runtime.JSONPb }

// Marshal implements runtime.Marshaler.
func (c *codec) Marshal(message any) ([]byte, error) {
	encoded, err := c.JSONPb.Marshal(message)
	if err != nil {
		return nil, err
	}
	var line bytes.Buffer
	err = json.Compact(&line, encoded) // protojson adds random spaces on purpose.
	return append(line.Bytes(), '\n'), err
}

// Delimiter implements runtime.Delimited. Marshal has already ended the line.
func (*codec) Delimiter() []byte { return nil }

// StreamContentType implements runtime.StreamContentType.
func (*codec) StreamContentType(any) string { return streamContentType }

const streamContentType = "application/x-ndjson"

// NewDecoder implements runtime.Marshaler. The default decoder would ignore everything after the first object.
func (*codec) NewDecoder(body io.Reader) runtime.Decoder {
	return runtime.DecoderFunc(func(message any) error {
		encoded, err := io.ReadAll(body)
		if err != nil {
			return err
		}
		if err := protojson.Unmarshal(encoded, message.(proto.Message)); err != nil {
			return fmt.Errorf("request body: %.500s; see /openapi.json", strings.TrimSpace(strings.TrimPrefix(err.Error(), "proto:")))
		}
		return nil
	})
}

var errTooLarge = withHTTPStatus(http.StatusRequestEntityTooLarge, api.Error(
	codes.ResourceExhausted, tidemarkv1.ErrorReason_ERROR_REASON_LIMIT_EXCEEDED,
	fmt.Sprintf("the body exceeds %d MiB or %d comma-separated values: send smaller batches", maxBodyBytes>>20, maxBodyValues)))

func invalid(format string, args ...any) error {
	message := strings.ToValidUTF8(fmt.Sprintf(format, args...), "\uFFFD")
	return api.Error(codes.InvalidArgument, tidemarkv1.ErrorReason_ERROR_REASON_INVALID_ARGUMENT, message)
}

func forbidden(err error) error {
	return api.Error(codes.PermissionDenied, tidemarkv1.ErrorReason_ERROR_REASON_PERMISSION_DENIED, err.Error())
}

func noRoute(r *http.Request, code int) error {
	return withHTTPStatus(code, status.Errorf(codes.Unimplemented, "there is no route %.20s %.300q: /openapi.json lists all", r.Method, r.URL.Path))
}

func withHTTPStatus(code int, err error) error {
	return &runtime.HTTPStatusError{HTTPStatus: code, Err: err}
}

// writeError responds with a google.rpc.Status.
func writeError(w http.ResponseWriter, err error) {
	code := runtime.HTTPStatusFromCode(status.Code(err))
	if httpErr, ok := errors.AsType[*runtime.HTTPStatusError](err); ok {
		code, err = httpErr.HTTPStatus, httpErr.Err
	}
	result := status.Convert(err)
	if result.Code() == codes.InvalidArgument && len(result.Details()) == 0 { // grpc-gateway's own errors lack an ErrorReason.
		result = status.Convert(invalid("%s", result.Message()))
	}
	body, err := new(codec).Marshal(result.Proto())
	if err != nil {
		http.Error(w, result.Message(), code)
		return
	}
	if code == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="tidemark"`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(body)
}
