package model_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// fill gives every exported field below a value another value that is not zero.
func fill(t *testing.T, v reflect.Value, last *int64) {
	*last++
	switch value := v.Addr().Interface().(type) {
	case *time.Time:
		*value = time.Unix(*last, 0).UTC()
	case **timestamppb.Timestamp:
		*value = timestamppb.New(time.Unix(*last, 0))
	case *map[string]string:
		*value = map[string]string{"key": fmt.Sprint(*last)}
	case *recommender.Origin:
		*value = recommender.OriginTemplate
	case *tidemarkv1.SizeOrigin:
		*value = tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	case *string:
		*value = fmt.Sprint("text-", *last)
	case *bool:
		*value = true
	case *int32, *int64:
		v.SetInt(*last)
	case *float64:
		*value = float64(*last)
	default:
		if v.Kind() == reflect.Pointer {
			v.Set(reflect.New(v.Type().Elem()))
			fill(t, v.Elem(), last)
			return
		}
		require.Equal(t, reflect.Struct, v.Kind(), "fill lacks a case for %s", v.Type())
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(t, v.Field(i), last)
			}
		}
	}
}

func filled[T any](t *testing.T) (value T) {
	fill(t, reflect.ValueOf(&value).Elem(), new(int64))
	return value
}

// A field that a converter leaves out is lost only for the sources that write through the server, so few other tests would notice.
func TestEveryFieldSurvivesTheAPI(t *testing.T) {
	slot, sample, service := filled[recommender.Slot](t), filled[model.Sample](t), filled[model.Service](t)
	service.DatedAhead = false // It describes a stored row, so no source reports it.
	assert.Equal(t, slot, model.SlotFromAPI(model.SlotToAPI("a/b", slot)))
	assert.Equal(t, sample, model.SampleFromAPI(model.SampleToAPI(sample), time.Now()))
	assert.Equal(t, service, model.ServiceFromAPI(model.ServiceToAPI(service)))

	usage, measurement, allocation := filled[*tidemarkv1.UsageSlot](t), filled[*tidemarkv1.Sample](t), filled[*tidemarkv1.Allocation](t)
	assert.Equal(t, usage.String(), model.SlotToAPI(usage.GetService(), model.SlotFromAPI(usage)).String())
	assert.Equal(t, measurement.String(), model.SampleToAPI(model.SampleFromAPI(measurement, time.Now())).String())
	assert.Equal(t, allocation.String(), model.ServiceToAPI(model.ServiceFromAPI(allocation)).String())
}

func TestEveryFieldButTimeAndOriginMakesAServiceDiffer(t *testing.T) {
	service := filled[model.Service](t)
	for field := range reflect.TypeFor[model.Service]().Fields() {
		other := service
		reflect.ValueOf(&other).Elem().FieldByName(field.Name).SetZero()
		assert.Equal(t, slices.Contains([]string{"Name", "Time", "Origin"}, field.Name), service.Equal(other), field.Name)
	}
}
