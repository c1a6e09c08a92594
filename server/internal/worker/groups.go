package worker

import (
	"context"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/storage"
)

// A policy can scale a service by groups: further sets of replicas, each with a size from a template in the policy. The service that they
// are added to is their base. In the tables a group is a service like any other, named "base.group", so its last change survives a restart.

// addGroups sets Group in the history of each service that is a group, and adds to the history of each base the histories of its groups.
func (w *Worker) addGroups(ctx context.Context, histories map[string]*storage.History) error {
	policies := w.Policies()
	templates := map[string]recommender.Groups{} // by base
	var services []string
	for service, h := range histories {
		main, _ := model.MainService(service, h.Workload)
		// Recognize a group by its name, because the source that reports its size may not set the group's label.
		if base, name, ok := model.CutGroup(main); ok && w.State.Has(base) {
			if _, ok := policies.ForMain(base, "", w.labelsOf(base)).Groups.Template(name); ok {
				h.Group = name
			}
		}
		groups := evaluation.PolicyFor(policies, service, h.Workload, h.Labels).Groups
		if len(groups.Templates) == 0 || h.Group != "" || h.Labels[labelname.Group] != "" {
			continue
		}
		templates[service] = groups
		for _, template := range groups.Templates {
			services = append(services, model.GroupService(service, template.Name))
		}
		services = append(services, w.namesWithPrefix(service+".")...)
	}
	if len(services) == 0 {
		return nil
	}
	slices.Sort(services)
	found, err := w.readNow(ctx, slices.Compact(services))
	for service, h := range found {
		base, name, ok := model.CutGroup(service)
		groups, isBase := templates[base]
		if _, hasTemplate := groups.Template(name); !ok || !isBase || !hasTemplate && h.Labels[labelname.Group] != name {
			continue
		}
		if histories[base].Groups == nil {
			histories[base].Groups = map[string]*recommender.History{}
		}
		histories[base].Groups[name] = &h.History
	}
	return err
}

func (w *Worker) labelsOf(service string) map[string]string {
	latest, _ := w.State.Get(service) // nil if it is unknown
	return latest.GetLabels()
}

// namesWithPrefix returns the known services that begin with a prefix. Among them are the groups whose template has left the policy.
func (w *Worker) namesWithPrefix(prefix string) []string {
	names := w.State.Names()
	first, _ := slices.BinarySearch(names, prefix)
	end := first
	for end < len(names) && strings.HasPrefix(names[end], prefix) {
		end++
	}
	return names[first:end]
}

func groupsToAPI(service string, groups []recommender.Group) (converted []*tidemarkv1.Group) {
	for _, g := range groups {
		converted = append(converted, &tidemarkv1.Group{
			Name: g.Name, Service: model.GroupService(service, g.Name), StorageBytes: g.StorageBytes, ChangeTime: model.TimeToAPI(g.ChangeTime),
			Current: model.SizeToAPI(g.Current), Recommended: model.SizeToAPI(g.Recommended), Target: model.SizeToAPI(g.Target),
		})
	}
	return converted
}
