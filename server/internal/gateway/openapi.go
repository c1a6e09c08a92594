package gateway

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"sync"
)

// This file serves /openapi.json, the description of the HTTP API.

//go:embed generated/api.swagger.json
var generatedOpenAPI []byte

func openAPIHandler(prefix, version string) http.Handler {
	build := sync.OnceValues(func() ([]byte, error) { return buildOpenAPI(prefix, version) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		document, err := build()
		switch {
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			writeError(w, noRoute(r, http.StatusMethodNotAllowed))
		case err != nil:
			writeError(w, err)
		default:
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write(document)
		}
	})
}

// buildOpenAPI adds to the generated description what the protos do not say.
func buildOpenAPI(prefix, version string) ([]byte, error) {
	type object = map[string]any
	var generated struct {
		Tags, Definitions json.RawMessage
		Paths             map[string]map[string]object
	}
	if err := json.Unmarshal(generatedOpenAPI, &generated); err != nil {
		return nil, err
	}
	paths := generated.Paths
	paths["/v1/recommendations:watch"]["get"]["produces"] = []string{streamContentType, "application/json"}

	for _, derived := range derivedRoutes {
		route := maps.Clone(paths[derived.like]["get"])
		route["operationId"], route["summary"] = derived.id, derived.id+" "+derived.summary
		route["produces"] = []string{derived.mediaType, "application/json"}
		if parameters, ok := route["parameters"].([]any); ok {
			route["parameters"] = slices.DeleteFunc(slices.Clone(parameters), func(parameter any) bool {
				return slices.Contains([]any{"pageSize", "pageToken", "skip", "nestSidecars"}, parameter.(object)["name"])
			})
		}
		route["responses"] = object{
			"200":     object{"description": "A successful response.", "schema": object{"type": "file"}},
			"default": route["responses"].(object)["default"],
		}
		paths[derived.path] = map[string]object{"get": route}
	}

	return json.MarshalIndent(object{
		"swagger":  "2.0",
		"info":     object{"title": "Tidemark", "version": cmp.Or(version, "v1")},
		"basePath": cmp.Or(prefix, "/"),
		"consumes": []string{"application/json"},
		"produces": []string{"application/json"},
		"security": []object{{"bearer": []string{}}},
		"securityDefinitions": object{"bearer": object{
			"type": "apiKey", "in": "header", "name": "Authorization",
			"description": "`Bearer TOKEN`. Not needed if the server runs without --tokens.",
		}},
		"tags": generated.Tags, "paths": paths, "definitions": generated.Definitions,
	}, "", "  ")
}
