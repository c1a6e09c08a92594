package backtest

import (
	"fmt"
	"math"
	"reflect"
	"slices"

	"github.com/tidemark-project/tidemark/internal/input/csvfile"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Limits of a file of services, which is kept in memory.
const (
	maxServicesBytes = 128 << 20
	maxLabels        = 4_000_000
)

// Services reads the requests and labels of services from CSV files, plain or gzipped:
//
//	service,prov_cpu_cores,prov_mem_bytes,tier
//	prod/orders,8,34359738368,gold
//
// The columns that begin with prov_ (provisioned) hold the requests. An empty amount is unknown. The optional columns limit_cpu_cores and
// limit_mem_bytes hold the limits, with 0 for none. If only one has a value, the other resource has no limit. The optional column container
// names the service's container. All other columns are labels.
func Services(paths ...string) (map[string]Service, error) {
	services := map[string]Service{}
	for _, path := range paths {
		if err := readServices(path, services); err != nil {
			return nil, err
		}
	}
	return services, nil
}

func readServices(path string, services map[string]Service) error {
	file, err := csvfile.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	t, err := file.Table("service")
	if err != nil {
		return err
	}
	// These are indexes of columns, and -1 for a column that is missing. t.Fail records an error, which t.Err returns at the end.
	name, container := t.Require("service"), t.Column("container")
	cpu, memory := t.Column("prov_cpu_cores"), t.Column("prov_mem_bytes")
	cpuLimit, memoryLimit := t.Column("limit_cpu_cores"), t.Column("limit_mem_bytes")
	labels := 0
	for t.Next() {
		requests, limits := readSize(t, cpu, memory), readSize(t, cpuLimit, memoryLimit)
		if limits.CPUMillis > 0 && limits.CPUMillis < requests.CPUMillis {
			t.Fail(cpuLimit, "write at least prov_cpu_cores, or 0 for no limit")
		}
		if limits.MemoryBytes > 0 && limits.MemoryBytes < requests.MemoryBytes {
			t.Fail(memoryLimit, "write at least prov_mem_bytes, or 0 for no limit")
		}
		service := Service{
			Name: t.Text(name), Container: t.Text(container), Provisioned: requests,
			Limits: size.Limits{Known: !t.Missing(cpuLimit) || !t.Missing(memoryLimit), CPUMillis: limits.CPUMillis, MemoryBytes: limits.MemoryBytes},
			Labels: readLabels(t, name, container, cpu, memory, cpuLimit, memoryLimit),
		}
		if earlier, ok := services[service.Name]; ok && !reflect.DeepEqual(earlier, service) {
			t.Fail(name, "write one line for each service: an earlier one has other values")
		}
		services[service.Name] = service
		labels += len(service.Labels)
		if len(services) > maxServices || labels > maxLabels || t.Offset() > maxServicesBytes {
			return fmt.Errorf("%s:%d: the file exceeds the limit of %d services, %d labels or %d MiB",
				path, t.Line(), maxServices, maxLabels, maxServicesBytes>>20)
		}
	}
	return t.Err()
}

func readSize(t *csvfile.Table, cpu, memory int) size.Size {
	cores, _ := t.Amount(cpu, quantities[size.CPU])
	bytes, _ := t.Amount(memory, quantities[size.Memory])
	if bytes > 0 && bytes < minMemoryBytes {
		t.Fail(memory, "write bytes, at least 1048576, or add a unit as in 2Gi")
	}
	return size.Size{CPUMillis: int64(math.Ceil(millis(cores))), MemoryBytes: int64(bytes)}
}

// millis converts cores to millicores. It rounds away the error of binary fractions, which could otherwise add a millicore when the caller
// rounds up.
func millis(cores float64) float64 { return math.Round(cores*1e6) / 1e3 }

// readLabels returns the values of all columns but the given ones.
func readLabels(t *csvfile.Table, except ...int) map[string]string {
	labels := map[string]string{}
	for column, name := range t.Header {
		value := t.Text(column)
		if name == "" || value == "" || slices.Contains(except, column) {
			continue
		}
		if other, ok := labels[name]; ok && other != value {
			t.Fail(column, "another column of this name has another value: remove one")
		}
		labels[name] = value
	}
	return labels
}
