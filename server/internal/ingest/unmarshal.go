package ingest

import (
	"bytes"
	"math"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file decodes a WriteSamplesRequest by hand, because sources send very many samples and the protobuf library is slow at that.

// The tags of WriteSamplesRequest.samples and of the fields of Sample. Each takes one byte on the wire.
const (
	tagSamples = 1<<3 | byte(protowire.BytesType)
	tagService = 1<<3 | byte(protowire.BytesType)
	tagReplica = 2<<3 | byte(protowire.BytesType)
	tagMetric  = 3<<3 | byte(protowire.BytesType)
	tagTime    = 4<<3 | byte(protowire.BytesType)
	tagValue   = 5<<3 | byte(protowire.Fixed64Type)
)

// UnmarshalSamples is like proto.Unmarshal. fields is the number of top-level fields in the encoded request. Samples with the same time may
// share one Timestamp.
//
// The library makes five allocations for each sample, which with their garbage are a quarter of the server's CPU time in a large fleet.
// This function handles only the usual encoding, and leaves everything else to the library, errors included.
func UnmarshalSamples(encoded []byte, fields int, request *tidemarkv1.WriteSamplesRequest) error {
	request.Reset()
	request.Samples = make([]*tidemarkv1.Sample, 0, fields)
	samples := make([]tidemarkv1.Sample, fields)
	var decoder sampleDecoder
	for i := range samples {
		message, rest := cutField(encoded, tagSamples)
		if message == nil || !decoder.decode(message, &samples[i]) {
			break
		}
		request.Samples, encoded = append(request.Samples, &samples[i]), rest
	}
	// The library decodes whatever is left, and appends to the samples so far.
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(encoded, request)
}

// sampleDecoder reuses the texts and the time of earlier samples, as those of one replica usually follow each other.
type sampleDecoder struct {
	service, replica string
	encodedTime      []byte
	time             *timestamppb.Timestamp
}

// decode reports false unless the message is a valid sample with known fields in their order.
func (d *sampleDecoder) decode(message []byte, sample *tidemarkv1.Sample) bool {
	service, message := cutField(message, tagService)
	replica, message := cutField(message, tagReplica)
	metric, message := cutField(message, tagMetric)
	encodedTime, message := cutField(message, tagTime)
	if len(message) > 0 && message[0] == tagValue {
		bits, length := protowire.ConsumeFixed64(message[1:])
		if length < 0 {
			return false
		}
		sample.Value, message = math.Float64frombits(bits), message[1+length:]
	}
	if encodedTime != nil {
		if d.time == nil || !bytes.Equal(encodedTime, d.encodedTime) {
			d.encodedTime, d.time = encodedTime, new(timestamppb.Timestamp)
			if proto.Unmarshal(encodedTime, d.time) != nil {
				return false
			}
		}
		sample.SampleTime = d.time
	}
	d.service, d.replica = reuse(service, d.service), reuse(replica, d.replica)
	sample.Service, sample.Replica, sample.Metric = d.service, d.replica, reuse(metric, metrics...) // the built-in names
	return len(message) == 0 && utf8.Valid(service) && utf8.Valid(replica) && utf8.Valid(metric)
}

// cutField returns the content of the first field and what follows it. The content is nil if the field has another tag or is cut off.
func cutField(encoded []byte, tag byte) (content, rest []byte) {
	if len(encoded) == 0 || encoded[0] != tag {
		return nil, encoded
	}
	content, length := protowire.ConsumeBytes(encoded[1:])
	if length < 0 {
		return nil, encoded
	}
	return content, encoded[1+length:]
}

// reuse returns the text as a string, which is one of the known ones if possible.
func reuse(text []byte, known ...string) string {
	for _, candidate := range known {
		if candidate == string(text) {
			return candidate
		}
	}
	return string(text)
}
