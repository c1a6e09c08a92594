package simcluster

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
)

// apiHost is the API server's name in URLs. Any other is that of a node. No request leaves the process.
const apiHost = "kubernetes.invalid"

// APIServer serves a Cluster to client-go, without a network. It also answers for the kubelets. Everybody has all rights.
//
// The cluster has to follow the clock of a bubble. Requests and the test take turns. The test has the cluster to itself, except while it is inside Serve.
type APIServer struct {
	cluster *Cluster
	// turn is full while somebody uses the cluster. Unlike a mutex, a channel lets the clock of a bubble go on while others wait.
	turn chan struct{}
	logs map[string]*changeLog // by kind
}

// NewAPIServer returns the API server of a cluster.
func NewAPIServer(c *Cluster) *APIServer {
	s := &APIServer{cluster: c, turn: make(chan struct{}, 1), logs: map[string]*changeLog{}}
	s.turn <- struct{}{}
	for _, kind := range apiKinds {
		s.logs[kind.Kind] = &changeLog{grown: make(chan struct{})}
	}
	c.Watch(s.logChange)
	return s
}

// Serve answers requests while a function runs, such as one that sleeps or calls a webhook. That function must not use the cluster.
func (s *APIServer) Serve(meanwhile func()) {
	<-s.turn
	defer func() { s.turn <- struct{}{} }()
	meanwhile()
}

// Config returns the configuration of a client. The user is the actor of the requests that name no field manager.
func (s *APIServer) Config(user string) *rest.Config {
	return &rest.Config{Host: "https://" + apiHost, QPS: -1, Transport: &connection{server: s, user: user}}
}

type connection struct {
	server *APIServer
	user   string
}

// RoundTrip implements http.RoundTripper.
func (c *connection) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		defer r.Body.Close()
		var err error
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	select {
	case c.server.turn <- struct{}{}:
		defer func() { <-c.server.turn }()
	case <-r.Context().Done():
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	c.server.cluster.now = time.Now().Truncate(time.Second) // It may be past the last step.
	if node := r.URL.Hostname(); node != apiHost {
		return respond(r, http.StatusOK, "text/plain", c.server.cluster.Metrics(node)), nil
	}
	response, err := c.server.answer(newRequest(r, c.user, body))
	if err == nil {
		return response, nil
	}
	status := apierrors.NewInternalError(err).Status()
	if known, ok := err.(apierrors.APIStatus); ok {
		status = known.Status()
	}
	status.APIVersion, status.Kind = "v1", "Status"
	text, err := json.Marshal(status)
	return respond(r, int(status.Code), runtime.ContentTypeJSON, text), err
}

func respond(r *http.Request, code int, contentType string, body []byte) *http.Response {
	return &http.Response{
		Request: r, StatusCode: code, Header: http.Header{"Content-Type": {contentType}}, Body: io.NopCloser(bytes.NewReader(body)), ContentLength: -1,
	}
}

// request is a request with the parts of its path.
type request struct {
	*http.Request

	resource                     schema.GroupResource
	version                      string
	namespace, name, subresource string
	writer                       Writer
	body                         []byte
}

// newRequest reads a path of the form /api/VERSION or /apis/GROUP/VERSION, followed by /namespaces/NAMESPACE/RESOURCE/NAME/SUBRESOURCE
// or a part of that.
func newRequest(from *http.Request, user string, body []byte) *request {
	r, parts := &request{Request: from, body: body}, strings.Split(from.URL.Path, "/")[1:]
	next := func() (part string) {
		if len(parts) > 0 {
			part, parts = parts[0], parts[1:]
		}
		return part
	}
	if next() == "apis" {
		r.resource.Group = next()
	}
	r.version = next()
	if len(parts) > 2 && parts[0] == "namespaces" {
		_, r.namespace = next(), next()
	}
	r.resource.Resource, r.name, r.subresource = next(), next(), next()
	query := from.URL.Query()
	r.writer = Writer{Manager: cmp.Or(query.Get("fieldManager"), user), DryRun: query.Has("dryRun"), Force: query.Get("force") == "true", subresource: r.subresource}
	return r
}

func (s *APIServer) answer(r *request) (*http.Response, error) {
	if r.resource.Resource == "selfsubjectaccessreviews" {
		review := &authorizationv1.SelfSubjectAccessReview{Status: authorizationv1.SubjectAccessReviewStatus{Allowed: true}}
		return r.reply(apiKind{GroupVersionKind: authorizationv1.SchemeGroupVersion.WithKind("")}, review)
	}
	if r.resource.Resource == "" {
		return r.replyWithResources()
	}
	i := slices.IndexFunc(apiKinds, func(kind apiKind) bool { return kind.resource == r.resource && kind.Version == r.version })
	if i < 0 {
		return nil, apierrors.NewNotFound(r.resource, r.name)
	}
	kind := apiKinds[i]
	if r.URL.Query().Get("watch") == "true" {
		return s.watch(r, kind)
	}
	object, err := s.execute(r, kind)
	if err != nil {
		return nil, err
	}
	return r.reply(kind, object)
}

func (s *APIServer) execute(r *request, kind apiKind) (runtime.Object, error) {
	c, named := s.cluster, kind.newObject()
	named.SetNamespace(r.namespace)
	named.SetName(r.name)
	switch {
	case r.Method == http.MethodGet && r.name == "":
		return s.list(r, kind)
	case r.Method == http.MethodGet:
		return c.findExisting(kind.Kind, r.namespace, r.name)
	case r.Method == http.MethodPatch:
		return c.Patch(r.writer, named, types.PatchType(r.Header.Get("Content-Type")), r.body)
	case r.Method == http.MethodPut:
		before, err := c.findExisting(kind.Kind, r.namespace, r.name)
		if err != nil {
			return nil, err
		}
		if err := r.decode(named); err != nil {
			return nil, err
		}
		return c.update(r.writer, before, named)
	case r.Method == http.MethodPost && r.subresource == "eviction":
		return &metav1.Status{Status: metav1.StatusSuccess}, s.evict(r, named.(*corev1.Pod))
	case r.Method == http.MethodPost:
		if err := r.decode(named); err != nil {
			return nil, err
		}
		named.SetNamespace(r.namespace)
		return named, c.Create(r.writer, named)
	default:
		return nil, apierrors.NewMethodNotSupported(r.resource, r.Method)
	}
}

func (s *APIServer) evict(r *request, pod *corev1.Pod) error {
	eviction := &policyv1.Eviction{DeleteOptions: &metav1.DeleteOptions{}}
	if err := r.decode(eviction); err != nil {
		return err
	}
	options := cmp.Or(eviction.DeleteOptions, &metav1.DeleteOptions{})
	if wants := options.Preconditions; wants != nil {
		pod.UID, pod.ResourceVersion = *cmp.Or(wants.UID, new(types.UID)), *cmp.Or(wants.ResourceVersion, new(string))
	}
	r.writer.DryRun = r.writer.DryRun || len(options.DryRun) > 0
	pod.Annotations = eviction.Annotations // Webhooks see these.
	return s.cluster.Evict(r.writer, pod)
}

func (s *APIServer) list(r *request, kind apiKind) (runtime.Object, error) {
	selects, err := r.selector()
	if err != nil {
		return nil, err
	}
	var items []runtime.Object
	for _, object := range s.cluster.store.objects[kind.Kind] {
		if selects(object) {
			items = append(items, object)
		}
	}
	listKind := kind.GroupVersion().WithKind(kind.Kind + "List")
	var list runtime.Object = &unstructured.UnstructuredList{}
	if !kind.isCustom {
		list, _ = scheme.Scheme.New(listKind) // The scheme has the list of each of its kinds.
	}
	list.GetObjectKind().SetGroupVersionKind(listKind)
	list.(metav1.ListInterface).SetResourceVersion(strconv.Itoa(s.cluster.store.version))
	return list, meta.SetList(list, items)
}

// selector returns the condition of a list or a watch. Of fields, it knows the name, the phase of a pod and the reason of an Event.
func (r *request) selector() (func(Object) bool, error) {
	byLabels, err := labels.Parse(r.URL.Query().Get("labelSelector"))
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	byFields, err := fields.ParseSelector(r.URL.Query().Get("fieldSelector"))
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	return func(object Object) bool {
		if r.namespace != "" && object.GetNamespace() != r.namespace {
			return false
		}
		has := fields.Set{metav1.ObjectNameField: object.GetName()}
		switch object := object.(type) {
		case *corev1.Event:
			has["reason"] = object.Reason
		case *corev1.Pod:
			has["status.phase"] = string(object.Status.Phase)
		}
		return byLabels.Matches(labels.Set(object.GetLabels())) && byFields.Matches(has)
	}, nil
}

func (r *request) decode(into runtime.Object) error {
	if _, _, err := scheme.Codecs.UniversalDeserializer().Decode(r.body, nil, into); err != nil {
		return apierrors.NewBadRequest(err.Error())
	}
	return nil
}

func (r *request) reply(kind apiKind, object runtime.Object) (*http.Response, error) {
	body, err := kind.encode(object)
	return respond(r.Request, http.StatusOK, kind.contentType(), body), err
}

// replyWithResources answers the discovery of a group.
func (r *request) replyWithResources() (*http.Response, error) {
	list := metav1.APIResourceList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "APIResourceList"}}
	for _, kind := range apiKinds {
		if kind.Group == r.resource.Group && kind.Version == r.version {
			list.APIResources = append(list.APIResources, metav1.APIResource{Name: kind.resource.Resource, Kind: kind.Kind})
		}
	}
	body, err := json.Marshal(list)
	return respond(r.Request, http.StatusOK, runtime.ContentTypeJSON, body), err
}

// contentType is Protocol Buffers wherever that exists, whatever the client accepts. client-go goes by the type of the answer, and JSON
// would take most of a simulation's time.
func (k apiKind) contentType() string {
	if k.isCustom {
		return runtime.ContentTypeJSON
	}
	return runtime.ContentTypeProtobuf
}

var protobufSerializer = protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)

func (k apiKind) encode(object runtime.Object) ([]byte, error) {
	if k.isCustom {
		return json.Marshal(object)
	}
	// The encoder sets the kind for a moment, which is safe because nobody else has the turn.
	body, err := runtime.Encode(runtime.WithVersionEncoder{Version: k.GroupVersion(), Encoder: protobufSerializer, ObjectTyper: scheme.Scheme}, object)
	if err != nil {
		return nil, fmt.Errorf("encode a %T: %w", object, err)
	}
	return body, nil
}
