package simcluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/watch"
)

// changeLog has all changes of a kind since the API server was made.
type changeLog struct {
	changes []change
	grown   chan struct{} // closed and replaced with each change
}

type change struct {
	kind    watch.EventType
	object  Object
	version int
}

func (s *APIServer) logChange(before, after Object) {
	c := change{watch.Modified, after, s.cluster.store.version}
	if before == nil {
		c.kind = watch.Added
	} else if after == nil {
		c.kind, c.object = watch.Deleted, before
	}
	log := s.logs[kindOf(c.object)]
	log.changes = append(log.changes, c)
	close(log.grown)
	log.grown = make(chan struct{})
}

// stream is the body of a watch.
type stream struct {
	server  *APIServer
	kind    apiKind
	selects func(Object) bool
	next    int // in the log of the kind
	unread  bytes.Buffer

	ended <-chan struct{}
	end   context.CancelFunc
}

func (s *APIServer) watch(r *request, kind apiKind) (*http.Response, error) {
	selects, err := r.selector()
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	seconds, _ := strconv.Atoi(query.Get("timeoutSeconds")) // It is optional.
	ctx, end := context.WithTimeout(r.Context(), cmp.Or(time.Duration(seconds)*time.Second, time.Hour))
	body := &stream{server: s, kind: kind, selects: selects, ended: ctx.Done(), end: end}

	version, _ := strconv.Atoi(query.Get("resourceVersion")) // Without one, the watch begins with all that is stored.
	if query.Get("sendInitialEvents") == "true" {
		version = s.cluster.store.version
		if err := body.addInitialEvents(); err != nil {
			end()
			return nil, err
		}
	}
	body.next, _ = slices.BinarySearchFunc(s.logs[kind.Kind].changes, version+1, func(c change, version int) int { return cmp.Compare(c.version, version) })
	response := respond(r.Request, http.StatusOK, kind.contentType(), nil)
	response.Body = body
	return response, nil
}

func (s *stream) addInitialEvents() error {
	store := &s.server.cluster.store
	for _, object := range store.objects[s.kind.Kind] {
		if !s.selects(object) {
			continue
		}
		if err := s.add(watch.Added, object); err != nil {
			return err
		}
	}
	bookmark := s.kind.newObject()
	bookmark.SetResourceVersion(strconv.Itoa(store.version))
	bookmark.SetAnnotations(map[string]string{metav1.InitialEventsAnnotationKey: "true"})
	return s.add(watch.Bookmark, bookmark)
}

func (s *stream) add(kind watch.EventType, object Object) error {
	encoded, err := s.kind.encode(object)
	if err != nil {
		return err
	}
	event := metav1.WatchEvent{Type: string(kind), Object: runtime.RawExtension{Raw: encoded}}
	if s.kind.isCustom {
		return json.NewEncoder(&s.unread).Encode(event)
	}
	frame, err := event.Marshal()
	if err != nil {
		return err
	}
	_, err = protobuf.LengthDelimitedFramer.NewFrameWriter(&s.unread).Write(frame)
	return err
}

// Read waits for changes until the watch ends.
func (s *stream) Read(into []byte) (int, error) {
	for s.unread.Len() == 0 {
		select {
		case s.server.turn <- struct{}{}:
		case <-s.ended:
			return 0, io.EOF
		}
		grown, err := s.addChanges()
		<-s.server.turn
		if err != nil {
			return 0, err
		}
		if s.unread.Len() > 0 {
			break
		}
		select {
		case <-grown:
		case <-s.ended:
			return 0, io.EOF
		}
	}
	return s.unread.Read(into)
}

// addChanges returns a channel that is closed when there are more. The caller must have the turn.
func (s *stream) addChanges() (<-chan struct{}, error) {
	log := s.server.logs[s.kind.Kind]
	for ; s.next < len(log.changes); s.next++ {
		c := log.changes[s.next]
		if !s.selects(c.object) {
			continue
		}
		if err := s.add(c.kind, c.object); err != nil {
			return nil, err
		}
	}
	return log.grown, nil
}

// Close ends the watch.
func (s *stream) Close() error {
	s.end()
	return nil
}
