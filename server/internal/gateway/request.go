package gateway

import (
	"bytes"
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"sigs.k8s.io/yaml"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
)

// This file checks the token, the query string and the body of an HTTP request before grpc-gateway parses it. grpc-gateway alone would
// ignore unknown query parameters, and read a body of any size.

const (
	maxBodyBytes = 16 << 20
	// maxBodyValues bounds the decoded size of a body: an empty item takes three bytes in JSON and over a hundred in memory. The values are
	// estimated by counting commas.
	maxBodyValues = 500_000
)

//go:embed routes.yaml
var routesYAML []byte

// derivedRoutes are not generated from the protos. Each returns all pages of another route, named by like, in a different format.
var derivedRoutes = []struct{ path, like, id, summary, mediaType string }{
	{csvPath, searchPath, "ExportServices", "returns all pages of SearchServices as a CSV file.", "text/csv"},
	{alertMetricsPath, alertsPath, "GetAlertMetrics", "returns ListAlerts as metrics for Prometheus.", "text/plain"},
	{sizeMetricsPath, recommendationsPath, "GetSizeMetrics", "returns the sizes of ListRecommendations as metrics for Prometheus.", "text/plain"},
}

// queryRoutes returns the RPCs that take their fields from the URL, by HTTP method and pattern.
func queryRoutes() (map[string]protoreflect.MethodDescriptor, error) {
	var file struct {
		HTTP struct {
			Rules []struct{ Selector, Get, Delete string }
		}
	}
	if err := yaml.Unmarshal(routesYAML, &file); err != nil {
		return nil, fmt.Errorf("routes.yaml: %w", err)
	}
	routes := map[string]protoreflect.MethodDescriptor{}
	for _, rule := range file.HTTP.Rules {
		found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(rule.Selector))
		switch method, ok := found.(protoreflect.MethodDescriptor); {
		case !ok:
			return nil, fmt.Errorf("routes.yaml: %s is not an RPC", rule.Selector)
		case rule.Get != "":
			routes["GET "+rule.Get] = method
		case rule.Delete != "":
			routes["DELETE "+rule.Delete] = method
		}
	}
	for _, derived := range derivedRoutes {
		routes["GET "+derived.path] = routes["GET "+derived.like]
	}
	return routes, nil
}

// checkToken refuses a token that gRPC cannot carry, such as one that was pasted with typographic quotes.
func checkToken(r *http.Request) error {
	if strings.ContainsFunc(r.Header.Get("Authorization"), func(c rune) bool { return c < ' ' || c > '~' }) {
		return api.Error(codes.Unauthenticated, tidemarkv1.ErrorReason_ERROR_REASON_UNAUTHENTICATED,
			"the token has characters other than printable ASCII: copy it again")
	}
	return nil
}

// readBody replaces the body by a checked copy. It first lets the backend check the token with GetCaller, so that it reads nothing from
// callers without a valid one. The content type is ignored, so that a plain `curl -d` works. That lets in no forms of foreign web pages,
// because the origin has been checked before.
func (a *jsonAPI) readBody(r *http.Request) error {
	if _, err := tidemarkv1.NewCallerServiceClient(a.backend).GetCaller(withToken(r), &tidemarkv1.GetCallerRequest{}); err != nil {
		return err
	}
	if r.URL.RawQuery != "" {
		return invalid("POST takes no query parameters: put the fields into the JSON body")
	}
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return withHTTPStatus(http.StatusUnsupportedMediaType, invalid("Content-Encoding %.20q is not supported: send plain JSON", encoding))
	}
	if r.ContentLength > maxBodyBytes {
		return errTooLarge
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBodyBytes+1))
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return withHTTPStatus(http.StatusRequestTimeout, invalid("the body did not arrive within %v: send smaller batches", transferTimeout))
	case err != nil:
		return invalid("reading the body: %v", err)
	case len(body) > maxBodyBytes, bytes.Count(body, []byte(",")) > maxBodyValues:
		return errTooLarge
	}
	body = bytes.TrimPrefix(body, []byte("\uFEFF")) // a byte order mark
	if !bytes.HasPrefix(bytes.TrimSpace(body), []byte("{")) {
		return invalid("the body must be a JSON object in UTF-8, as described in /openapi.json; curl sends a file with --data-binary @FILE")
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	return nil
}

// checkQuery refuses what grpc-gateway would ignore: a misspelled filter must not select the whole fleet.
func checkQuery(r *http.Request, input protoreflect.MessageDescriptor, pathParams map[string]string) error {
	if r.ContentLength != 0 {
		return invalid("%s takes no body: put the fields into the query string", r.Method)
	}
	if !utf8.ValidString(r.URL.Path) {
		return invalid("the path is not valid UTF-8")
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return invalid("query string: %v", err)
	}
	known := slices.DeleteFunc(parameters(input), func(p parameter) bool {
		_, inPath := pathParams[p.protoName]
		return inPath
	})
	for name, values := range query {
		i := slices.IndexFunc(known, func(p parameter) bool { return name == p.protoName || name == p.jsonName })
		if i < 0 {
			var names []string
			for _, p := range known {
				names = append(names, p.jsonName)
			}
			return invalid("unknown query parameter %.100q: this route takes %s", name, cmp.Or(strings.Join(names, ", "), "none"))
		}
		if name != known[i].jsonName && query.Has(known[i].jsonName) {
			return api.FieldError(name, "is also given as "+known[i].jsonName)
		}
		for _, value := range values {
			if err := checkValue(known[i].field, value); err != nil {
				return api.FieldError(name, err.Error())
			}
		}
	}
	return nil
}

type parameter struct {
	protoName, jsonName string
	field               protoreflect.FieldDescriptor
}

// parameters lists the query parameters of a request, with dotted names for the fields of nested messages.
func parameters(message protoreflect.MessageDescriptor) (all []parameter) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		// Well-known types, such as a Timestamp, are written as one value.
		if field.Message() == nil || field.Message().FullName().Parent() == "google.protobuf" {
			all = append(all, parameter{field.TextName(), field.JSONName(), field})
			continue
		}
		for _, nested := range parameters(field.Message()) {
			all = append(all, parameter{field.TextName() + "." + nested.protoName, field.JSONName() + "." + nested.jsonName, nested.field})
		}
	}
	return all
}

func checkValue(field protoreflect.FieldDescriptor, value string) error {
	if !utf8.ValidString(value) {
		return errors.New("is not valid UTF-8")
	}
	if field.Enum() == nil {
		return nil
	}
	var names []string
	for i := range field.Enum().Values().Len() {
		option := field.Enum().Values().Get(i)
		if value == string(option.Name()) || value == strconv.Itoa(int(option.Number())) {
			return nil
		}
		names = append(names, string(option.Name()))
	}
	return fmt.Errorf("%.100q is not one of %s", value, strings.Join(names[1:], ", ")) // The first name is UNSPECIFIED.
}
