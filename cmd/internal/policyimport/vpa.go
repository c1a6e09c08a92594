package policyimport

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"
	strictjson "sigs.k8s.io/json"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file converts one VerticalPodAutoscaler (VPA) into the YAML fields of Tidemark's policies, which are the settings by which it sizes
// containers. There is one policy for each container that the autoscaler names, and one for all other containers. A setting that has no
// equivalent becomes a note for the user.
//
// addVPA is the entry point. The settings are converted as follows, with the VPA's field first:
//
//   - updatePolicy becomes mode and disruption, for all containers (readUpdatePolicy).
//   - minAllowed and maxAllowed become min and max (bounds).
//   - A container's mode and controlledResources can set the mode of a resource to off (addPolicy).
//   - startupBoost becomes startup_boost (boostLine).
//   - controlledValues becomes limits: ratio if limits follow the requests, and otherwise keep (addPolicy).
//
// Tidemark has a mode for each resource. enforce applies all changes, up-only only increases, and observe-only and off apply none. The
// disruption says which pods may be restarted for a change: none, one while another pod serves (rolling), or even the only one (restart).

type vpaSpec struct {
	TargetRef struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Name       string `json:"name"`
	} `json:"targetRef"`
	UpdatePolicy struct {
		UpdateMode           vpaMode `json:"updateMode"`
		MinReplicas          int32   `json:"minReplicas"`
		EvictionRequirements []struct {
			Resources []string `json:"resources"`
			Change    string   `json:"changeRequirement"`
		} `json:"evictionRequirements"`
	} `json:"updatePolicy"`
	ResourcePolicy struct {
		Containers []containerPolicy `json:"containerPolicies"`
	} `json:"resourcePolicy"`
	StartupBoost startupBoost `json:"startupBoost"`
}

type containerPolicy struct {
	Name      string                       `json:"containerName"`
	Mode      vpaMode                      `json:"mode"`
	Min       map[string]resource.Quantity `json:"minAllowed"`
	Max       map[string]resource.Quantity `json:"maxAllowed"`
	Resources []string                     `json:"controlledResources"` // nil means both
	Values    string                       `json:"controlledValues"`

	StartupBoost startupBoost `json:"startupBoost"` // replaces spec.startupBoost for this container
}

type startupBoost struct {
	CPU *struct {
		Type     string            `json:"type"`
		Factor   int32             `json:"factor"`
		Quantity resource.Quantity `json:"quantity"`
		Seconds  int32             `json:"durationSeconds"`
	} `json:"cpu"`
}

// vpaMode is an updateMode or a container's mode. It accepts false for Off, because YAML 1.1 reads an unquoted Off as a boolean.
type vpaMode string

// UnmarshalJSON implements json.Unmarshaler.
func (m *vpaMode) UnmarshalJSON(text []byte) error {
	if string(text) == "false" {
		text = []byte(`"Off"`)
	}
	return json.Unmarshal(text, (*string)(m))
}

var vpaResources = map[string]size.Resource{"cpu": size.CPU, "memory": size.Memory}

// vpaImport converts one autoscaler.
type vpaImport struct {
	*Importer
	service    string                      // the workload, as namespace/name
	modes      map[string]recommender.Mode // by resource, unless a container's policy turns it off
	disruption recommender.Disruption      // whether pods may be restarted
	boost      startupBoost                // of the pod
}

func (v *vpaImport) notef(format string, args ...any) {
	v.notes.add(fmt.Sprintf(format, args...), v.service)
}

func (i *Importer) addVPA(m manifest) error {
	var s vpaSpec
	if len(m.Spec) == 0 {
		return errors.New("it has no spec")
	}
	unknown, err := strictjson.UnmarshalStrict(m.Spec, &s)
	if err != nil {
		return fmt.Errorf("spec: %w", err)
	}
	namespace := cmp.Or(m.Metadata.Namespace, i.Namespace)
	workload := s.TargetRef.Name
	// targetRef may be an operator's custom resource, while Tidemark names the service after the StatefulSet or Deployment that the
	// resource owns. The user can name that workload in an annotation, as KIND/NAME.
	annotation, isAnnotated := m.Metadata.Annotations[kube.VPAWorkloadAnnotation]
	if isAnnotated {
		_, workload, _ = strings.Cut(annotation, "/")
		if len(validation.IsDNS1123Subdomain(workload)) > 0 {
			return fmt.Errorf("the annotation %s is %.80q: write a kind and a name, such as StatefulSet/orders", kube.VPAWorkloadAnnotation, annotation)
		}
	}
	v := &vpaImport{Importer: i, service: namespace + "/" + workload, boost: s.StartupBoost}
	if len(validation.IsDNS1123Subdomain(workload)) > 0 || len(validation.IsDNS1123Label(namespace)) > 0 {
		return fmt.Errorf("spec.targetRef is %.80q: write the name of a workload, and its namespace in metadata", v.service)
	}
	if !i.claim(v.service) {
		return fmt.Errorf("spec.targetRef: another autoscaler is for %s too: import one of them", v.service)
	}
	// The API group of a custom resource has a dot, unlike apps and batch.
	if group, _, _ := strings.Cut(s.TargetRef.APIVersion, "/"); strings.Contains(group, ".") && !isAnnotated {
		v.notef("the target is the custom resource %.63q; if that owns a StatefulSet or Deployment of another name, the policy selects nothing: "+
			"annotate the VPA with %s: StatefulSet/NAME, and import it again", s.TargetRef.Kind, kube.VPAWorkloadAnnotation)
	}
	for _, field := range unknown {
		v.notef("%.200s has no equivalent, and is left out", strings.TrimPrefix(field.Error(), "unknown field "))
	}
	if err := v.readUpdatePolicy(&s); err != nil {
		return fmt.Errorf("spec.updatePolicy.%w", err)
	}
	// This call only validates spec.startupBoost, so that an error names the right field. addPolicy writes the line.
	if _, err := v.boostLine(v.boost); err != nil {
		return fmt.Errorf("spec.%w", err)
	}
	if err := v.addPolicies(s.ResourcePolicy.Containers); err != nil {
		return fmt.Errorf("spec.resourcePolicy.containerPolicies: %w", err)
	}
	return nil
}

// readUpdatePolicy sets v.modes and v.disruption from the updatePolicy. Its errors begin with the name of a field, so that the caller can
// prepend the path.
func (v *vpaImport) readUpdatePolicy(s *vpaSpec) error {
	update, mode := s.UpdatePolicy, recommender.ModeEnforce
	// VPA evicts pods only if there are minReplicas of them, by default two. Rolling likewise restarts a pod only while another one serves,
	// and Restart also restarts a single replica.
	v.disruption = recommender.DisruptionRolling
	if update.MinReplicas == 1 {
		v.disruption = recommender.DisruptionRestart
	} else if update.MinReplicas > 2 {
		v.notef("minReplicas: %d has no equivalent: a rollout needs two replicas", update.MinReplicas)
	}
	switch update.UpdateMode {
	case "", "Auto", "Recreate", "InPlaceOrRecreate":
	case "Off":
		mode = recommender.ModeObserveOnly
	case "InPlace":
		v.disruption = recommender.DisruptionNone
	case "Initial":
		v.disruption = recommender.DisruptionNone
		v.notef("updateMode: Initial has no equivalent: with disruption: none no pod is restarted, but running ones are resized in place")
	default:
		return fmt.Errorf("updateMode is %.40q: write Off, Initial, Recreate, InPlaceOrRecreate, InPlace or Auto", update.UpdateMode)
	}
	v.modes = map[string]recommender.Mode{"cpu": mode, "memory": mode}
	for _, requirement := range update.EvictionRequirements {
		if requirement.Change != "TargetHigherThanRequests" {
			v.notef("the eviction requirement %.40q has no equivalent, and is left out", requirement.Change)
			continue
		}
		v.notef("the eviction requirement TargetHigherThanRequests becomes the mode up-only, under which new pods are not smaller either")
		for _, name := range requirement.Resources {
			if v.modes[name] == recommender.ModeEnforce {
				v.modes[name] = recommender.ModeUpOnly
			}
		}
	}
	return nil
}

// addPolicies adds a policy for each named container, and then one for all others. Tidemark tells a pod's main container from its sidecars,
// but an autoscaler does not, so the policies select containers by name alone.
func (v *vpaImport) addPolicies(containers []containerPolicy) error {
	others := containerPolicy{Name: "*"}
	var named []containerPolicy
	for i, c := range containers {
		switch {
		case slices.ContainsFunc(containers[:i], func(earlier containerPolicy) bool { return earlier.Name == c.Name }):
			return fmt.Errorf("two are for %.80q: remove one", c.Name)
		case c.Name == "*":
			others = c
		case len(validation.IsDNS1123Label(c.Name)) > 0:
			return fmt.Errorf("containerName is %.80q: write the name of a container, or * for all", c.Name)
		default:
			named = append(named, c)
		}
	}
	for _, c := range append(named, others) {
		if err := v.addPolicy(c); err != nil {
			return err
		}
	}
	return nil
}

func (v *vpaImport) addPolicy(c containerPolicy) error {
	fields, err := v.bounds(c)
	if err != nil {
		return fmt.Errorf("%s: %w", c.Name, err)
	}
	if c.Mode != "" && c.Mode != "Auto" && c.Mode != "Off" {
		return fmt.Errorf("%s: mode is %.40q: write Auto or Off", c.Name, c.Mode)
	}
	modes := maps.Clone(v.modes)
	for _, controlled := range c.Resources {
		if _, ok := modes[controlled]; !ok {
			return fmt.Errorf("%s: controlledResources has %.40q: write cpu, memory or both", c.Name, controlled)
		}
	}
	for r := range modes {
		isControlled := c.Resources == nil || slices.Contains(c.Resources, r)
		if c.Mode == "Off" || !isControlled {
			modes[r] = recommender.ModeOff
		}
	}
	boost, err := v.boostLine(cmp.Or(c.StartupBoost, v.boost))
	if err != nil {
		return fmt.Errorf("%s: %w", c.Name, err)
	}
	if boost != "" && (modes["cpu"] == recommender.ModeOff || modes["cpu"] == recommender.ModeObserveOnly) {
		v.notef("startupBoost has no effect until the mode of CPU is enforce or up-only")
	}
	fields += boost
	limits := recommender.LimitsRatio
	switch c.Values {
	case "", "RequestsAndLimits":
	case "RequestsOnly":
		limits = recommender.LimitsKeep
		v.notef("controlledValues: RequestsOnly becomes limits: keep, under which a limit still rises when it hurts, and falls in a Guaranteed pod or with a heap that is a share of it")
	default:
		return fmt.Errorf("%s: controlledValues is %.40q: write RequestsAndLimits or RequestsOnly", c.Name, c.Values)
	}
	fields += fmt.Sprintf("    mode: {cpu: %q, memory: %q}\n    limits: %s\n    disruption: %s\n", modes["cpu"], modes["memory"], limits, v.disruption)
	// The policy is printed later, once for all workloads that have the same container name and the same fields.
	v.vpas.add(vpaPolicy{c.Name, fields}, v.service)
	return nil
}

// boostLine returns the policy's line for startup_boost, which is extra CPU while a pod starts, or "" if there is no boost. Its errors
// begin with the name of a field, so that the caller can prepend the path.
func (v *vpaImport) boostLine(boost startupBoost) (string, error) {
	const mostFactor, mostSeconds = 100, int32(recommender.StartTime / time.Second)
	var amount string
	cpu := boost.CPU
	switch {
	case cpu == nil, cpu.Type == "Factor" && cpu.Factor == 1:
		return "", nil
	case cpu.Seconds < 0:
		return "", fmt.Errorf("startupBoost.cpu.durationSeconds is %d: write 0 or more", cpu.Seconds)
	case cpu.Type == "Factor" && (cpu.Factor < 1 || cpu.Factor > mostFactor):
		return "", fmt.Errorf("startupBoost.cpu.factor is %d: write a number from 1 to %d", cpu.Factor, mostFactor)
	case cpu.Type == "Factor":
		amount = fmt.Sprint("factor: ", cpu.Factor)
	case cpu.Type == "Quantity":
		millis, err := size.ParseCPU(cpu.Quantity.String())
		if err != nil || millis == 0 {
			return "", fmt.Errorf("startupBoost.cpu.quantity is %.40q: write the CPU to add, such as 500m", cpu.Quantity.String())
		}
		amount = "cpu: " + policy.FormatCPU(millis)
	default:
		return "", fmt.Errorf("startupBoost.cpu.type is %.40q: write Factor or Quantity", cpu.Type)
	}
	if cpu.Seconds > mostSeconds {
		v.notef("durationSeconds: %d becomes %d, which is the longest that a boost stays", cpu.Seconds, mostSeconds)
	}
	return fmt.Sprintf("    startup_boost: {%s, duration: %ds}\n", amount, min(cpu.Seconds, mostSeconds)), nil
}

// bounds returns the policy's lines for min and max, as far as the container has such bounds. It adds a line for step, the unit to which
// sizes are rounded, if the built-in step is above the maximum.
func (v *vpaImport) bounds(c containerPolicy) (lines string, err error) {
	least, err := v.readAmounts("minAllowed", c.Min)
	if err != nil {
		return "", err
	}
	most, err := v.readAmounts("maxAllowed", c.Max)
	if err != nil {
		return "", err
	}
	var step size.Size
	builtIn := policy.Default().ForMain("", "", nil) // the values of all fields that a policy leaves out
	for name, r := range vpaResources {
		high := most.Get(r)
		if high > 0 && high < least.Get(r) {
			return "", fmt.Errorf("minAllowed.%s is above maxAllowed.%[1]s: lower it", name)
		}
		// A policy that leaves out min or step gets the built-in value, and is invalid if that is above its max. So a very small maxAllowed
		// needs both to be written. min then equals the maximum. step becomes FineStep, the built-in step for small amounts, or the maximum
		// if that is still smaller. An amount of 0 means that the bound is not set.
		if high > 0 && high < builtIn.Min.Get(r) && least.Get(r) == 0 {
			least.Set(r, high)
		}
		if high > 0 && high < builtIn.Step.Get(r) {
			step.Set(r, min(high, builtIn.FineStep.Get(r)))
		}
	}
	return sizeLine("min", least) + sizeLine("max", most) + sizeLine("step", step), nil
}

func (v *vpaImport) readAmounts(field string, quantities map[string]resource.Quantity) (amounts size.Size, err error) {
	for _, name := range slices.Sorted(maps.Keys(quantities)) {
		r, ok := vpaResources[name]
		if !ok {
			v.notef("%s.%.40s has no equivalent, and is left out", field, name)
			continue
		}
		quantity := quantities[name]
		parse := size.ParseMemory
		if r == size.CPU {
			parse = size.ParseCPU
		}
		amount, err := parse(quantity.String())
		if err != nil {
			return amounts, fmt.Errorf("%s.%s: %w", field, name, err)
		}
		amounts.Set(r, amount)
	}
	return amounts, nil
}

func sizeLine(field string, s size.Size) string {
	var parts []string
	if s.CPUMillis > 0 {
		parts = append(parts, "cpu: "+policy.FormatCPU(s.CPUMillis))
	}
	if s.MemoryBytes > 0 {
		parts = append(parts, "memory: "+size.FormatMemory(s.MemoryBytes))
	}
	if len(parts) == 0 {
		return ""
	}
	return fmt.Sprintf("    %s: {%s}\n", field, strings.Join(parts, ", "))
}
