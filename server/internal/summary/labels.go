package summary

import (
	"cmp"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidemark-project/tidemark/internal/model"
)

// The Summary of a service, which is one container of a workload, keeps its recommendation only as encoded protobuf. This file reads the
// labels and the namespace directly from those bytes.

// The field numbers of Recommendation.labels and workload, of Workload.namespace, and of the entries of any map.
const (
	labelsField    = 11
	workloadField  = 16
	namespaceField = 2
	keyField       = 1
	valueField     = 2
)

// Label returns the value of a label. A search calls it for every service, so it reads the encoded recommendation in place. Decoding
// 100,000 recommendations takes about a second, and a decoded copy of their labels would take more memory than the summaries.
func (s *Summary) Label(name string) (value string, ok bool) {
	for rest := s.encoded; len(rest) > 0; {
		var entry []byte
		entry, rest = nextField(rest, labelsField)
		if key, _ := nextField(entry, keyField); entry != nil && string(key) == name {
			value, _ := nextField(entry, valueField)
			return string(value), true
		}
	}
	return "", false
}

// Namespace returns the namespace of the service's workload. If none was reported, it returns the part of the service's name before the
// first slash, which is called the tenant.
func (s *Summary) Namespace() string {
	workload, _ := nextField(s.encoded, workloadField)
	namespace, _ := nextField(workload, namespaceField)
	return cmp.Or(string(namespace), model.Tenant(s.Service))
}

// nextField returns the first length-delimited field of a message that has the number, and what follows it.
func nextField(message []byte, wanted protowire.Number) (value, rest []byte) {
	for len(message) > 0 {
		number, kind, length := protowire.ConsumeField(message)
		if length < 0 {
			break
		}
		if number == wanted && kind == protowire.BytesType {
			_, _, tagLength := protowire.ConsumeTag(message)
			value, _ = protowire.ConsumeBytes(message[tagLength:])
			return value, message[length:]
		}
		message = message[length:]
	}
	return nil, nil
}
