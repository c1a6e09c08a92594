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

// A service is one container of a workload, and its policy says how it is sized. A policy can scale a service by groups: further sets of
// replicas, each with a size from a template in the policy. The service that they are added to is their base. For example, the base
// "shop/db" may get a group "large". In the tables that group is a service like any other, named "shop/db.large", so its last change
// survives a restart.

// addGroups sets Group in the history of each service that is a group, and adds to the history of each base the histories of its groups.
func (w *Worker) addGroups(ctx context.Context, histories map[string]*storage.History) error {
	policies := w.Policies()
	templates := map[string]recommender.Groups{} // by base
	var services []string
	for service, h := range histories {
		main, _ := model.MainService(service, h.Workload) // The sidecar "shop/db.large:proxy" is part of the group too.
		// A service is a group if the policy of its base has a template of that name. The label labelname.Group is not enough to go by,
		// because the program that reports the group's size may not set it.
		if base, name, ok := model.CutGroup(main); ok && w.State.Has(base) {
			if _, ok := policies.ForMain(base, "", w.labelsOf(base)).Groups.Template(name); ok {
				h.Group = name
			}
		}
		groups := evaluation.PolicyFor(policies, service, h.Workload, h.Labels).Groups
		if len(groups.Templates) == 0 || h.Group != "" || h.Labels[labelname.Group] != "" {
			continue // It is no base: its policy has no groups, or it is a group itself.
		}
		templates[service] = groups
		for _, template := range groups.Templates {
			services = append(services, model.GroupService(service, template.Name))
		}
		// Also find the groups whose template has left the policy.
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
		_, hasTemplate := groups.Template(name)
		// Unrelated services may have a dot in their name too. A group whose template has left the policy is known by its label.
		isGroup := hasTemplate || h.Labels[labelname.Group] == name
		if !ok || !isBase || !isGroup {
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

// namesWithPrefix returns the known services that begin with a prefix.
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
