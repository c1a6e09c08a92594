package kube_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/kube"
)

var hugeQuantities = []string{"1e999999999", "1e-999999999", "0E+999999999", strings.Repeat("9", 250_000)}

// placesOfResources returns a JSON text for each place in a type that holds resources, with %s in that place.
func placesOfResources(typ reflect.Type) (places []string) {
	if typ == reflect.TypeFor[corev1.ResourceRequirements]() {
		return []string{"%s"}
	}
	switch typ.Kind() {
	case reflect.Pointer:
		return placesOfResources(typ.Elem())
	case reflect.Slice, reflect.Array:
		for _, place := range placesOfResources(typ.Elem()) {
			places = append(places, "["+place+"]")
		}
	case reflect.Map:
		for _, place := range placesOfResources(typ.Elem()) {
			places = append(places, `{"key": `+place+"}")
		}
	case reflect.Struct:
		for field := range typ.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if name == "" {
				continue
			}
			for _, place := range placesOfResources(field.Type) {
				places = append(places, `{"`+name+`": `+place+"}")
			}
		}
	}
	return places
}

func TestNoteWithAHugeQuantityIsIgnored(t *testing.T) {
	places := placesOfResources(reflect.TypeFor[kube.Note]())
	require.Contains(t, places, `{"rollback": {"resources": %s}}`)
	for _, place := range append(places, `{"TEMPLATE": %s}`, `{"previous": %s, "previous": null}`) {
		read := func(value string) *kube.Note {
			text := fmt.Sprintf(place, `{"limits": {"memory": `+value+`}}`)
			return kube.ReadNote(map[string]string{kube.NotePrefix + "db": text}, "db")
		}
		assert.NotNil(t, read(`"2Ei"`), place)
		assert.NotNil(t, read(`1e9`), place)
		for _, huge := range hugeQuantities {
			assert.Nil(t, read(huge), place)
			assert.Nil(t, read(`" `+huge+`"`), place)
		}
	}
}

func TestHugeUsageAtAnEvictionIsUnknown(t *testing.T) {
	for _, huge := range hugeQuantities {
		pod := &corev1.Pod{Status: corev1.PodStatus{Message: "Container db was using " + huge + ", request is 0"}}
		assert.Zero(t, kube.UsageAtEviction(pod, "db"))
	}
}

func TestOnlyHugeLimitsOfAPodAreDropped(t *testing.T) {
	limits := corev1.ResourceList{"cpu": resource.MustParse("2"), "memory": resource.MustParse("1e999999999")}
	spec := &corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Limits: limits}}}}
	kube.DropHugeQuantities(spec)
	require.Len(t, limits, 1)
	require.EqualValues(t, 2000, kube.ContainersOf(spec)[0].CPULimit)
}
