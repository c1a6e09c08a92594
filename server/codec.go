package server

import (
	"errors"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
)

const (
	// maxFields is the most top-level fields that an encoded request may have. Each item of a list is one field.
	maxFields = 500_000
	// maxInnerFields is for a request whose items have lists of their own, as pods have containers.
	maxInnerFields = 1_500_000
)

// errTooManyItems names the limit of the API, which validation enforces after decoding. maxFields is higher, and only protects the memory.
var errTooManyItems = errors.New("too many items: no call takes more than 100000")

// boundedCodec refuses requests with absurdly many items before it decodes them. An empty item takes two bytes on the wire and
// over a hundred in memory, and gRPC decodes a request before it is authorized or validated.
type boundedCodec struct{ encoding.CodecV2 }

// Unmarshal implements encoding.CodecV2.
func (c boundedCodec) Unmarshal(data mem.BufferSlice, message any) error {
	samples, isSamples := message.(*tidemarkv1.WriteSamplesRequest)
	// A field takes at least two bytes, so a short request cannot have too many. Samples are always counted, because they have a faster
	// decoder of their own, which needs the count.
	if !isSamples && data.Len() <= 2*maxFields {
		return c.CodecV2.Unmarshal(data, message)
	}
	whole := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer whole.Free()
	_, isNodes := message.(*tidemarkv1.WriteNodesRequest)
	switch fields := countFields(whole.ReadOnlyData()); {
	case fields > maxFields:
		return errTooManyItems
	case isNodes && countInnerFields(whole.ReadOnlyData()) > maxInnerFields:
		return errTooManyItems
	case isSamples:
		return ingest.UnmarshalSamples(whole.ReadOnlyData(), fields, samples)
	default:
		return c.CodecV2.Unmarshal(mem.BufferSlice{whole}, message)
	}
}

// countFields counts the top-level fields of an encoded message, up to its end or to the first malformed field.
func countFields(encoded []byte) (count int) {
	for {
		_, _, length := protowire.ConsumeField(encoded)
		if length < 0 {
			return count
		}
		encoded = encoded[length:]
		count++
	}
}

// countInnerFields counts the fields of the messages that a message holds.
func countInnerFields(encoded []byte) (count int) {
	for {
		_, kind, length := protowire.ConsumeField(encoded)
		if length < 0 {
			return count
		}
		if kind == protowire.BytesType {
			_, _, tagLength := protowire.ConsumeTag(encoded)
			inner, _ := protowire.ConsumeBytes(encoded[tagLength:])
			count += countFields(inner)
		}
		encoded = encoded[length:]
	}
}
