package manifest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file decides which block of a repository each service has.

// Placer puts sizes into the files of a repository.
type Placer struct {
	Operators []*operator.Kind // besides the built-in ones
	// AllAmounts also writes the amounts that stay as they are in the cluster, where a file has others.
	AllAmounts bool
}

// Placement is what Place has done.
type Placement struct {
	Found   int      // how many services have a block
	LeftOut int      // how many should change, but could not
	Changed []Change // in the order of the services
	Notes   []string // one sentence for each thing that could not be placed
}

// Change is what has changed for one service.
type Change struct {
	Entry
	Summary string // where, and which amounts
}

// Place changes the blocks of the chosen services in memory. A service with a marker is not looked for by its kind and name.
// It fails if a chosen service has several blocks, or if one of all services might be meant by its block too.
func (placer Placer) Place(r *Repository, all, chosen []Entry) (Placement, error) {
	m := findMatches(r, all, placer.Operators)
	p := Placement{Found: len(m.blocks), Notes: m.notes}
	if err := m.checkUnambiguous(chosen); err != nil {
		return p, err
	}
	leaveOut := func(service string, why error) {
		p.LeftOut++
		p.Notes = append(p.Notes, fmt.Sprintf("%s is left out: %v", service, why))
	}
	for _, e := range sorted(chosen) {
		service := e.GetService()
		if len(m.blocks[service]) == 0 {
			if e.Change() > 0 {
				leaveOut(service, m.missing[service])
			}
			continue
		}
		edit := &blockEdit{block: m.blocks[service][0], entry: e, allAmounts: placer.AllAmounts}
		if err := edit.apply(); err != nil {
			leaveOut(service, fmt.Errorf("in %s, %w", edit.file.path, err))
			continue
		}
		p.Notes = append(p.Notes, edit.notes...)
		if len(edit.changes) > 0 {
			p.Changed = append(p.Changed, Change{edit.entry, fmt.Sprintf("%s: %s: %s", edit.block, service, strings.Join(edit.changes, ", "))})
		}
	}
	return p, nil
}

// matches are the blocks that each service may have.
type matches struct {
	blocks  map[string][]block
	missing map[string]error // why a service has none
	notes   []string
}

func findMatches(r *Repository, all []Entry, operators []*operator.Kind) matches {
	m := matches{blocks: map[string][]block{}, missing: map[string]error{}}
	services, tenants := map[string]bool{}, map[string]bool{}
	for _, e := range all {
		services[e.GetService()], tenants[model.Tenant(e.GetService())] = true, true
	}
	var marked []block
	for _, f := range r.files {
		for _, mark := range f.markers() {
			switch {
			case mark.parent == nil:
				m.notes = append(m.notes, fmt.Sprintf("%s: the marker of %s belongs on or above a key with requests or limits, "+
					"or an empty one named resources, outside any string", mark.block, mark.service))
				m.missing[mark.service] = errors.New("its marker is misplaced")
			case services[mark.service]:
				if !slices.ContainsFunc(m.blocks[mark.service], mark.isSameAs) {
					m.blocks[mark.service] = append(m.blocks[mark.service], mark.block)
				}
			case tenants[model.Tenant(mark.service)]:
				m.notes = append(m.notes, fmt.Sprintf("%s is marked for %s, which is not among the selected services", mark.block, mark.service))
			}
			marked = append(marked, mark.block)
		}
	}
	for _, f := range r.unreadable {
		for _, match := range markerPattern.FindAllSubmatch(f.content, -1) {
			m.missing[string(match[1])] = fmt.Errorf("%s marks it, but is a template or not YAML: %w", f.path, f.err)
		}
	}
	objects := r.objects()
	for _, e := range all {
		service := e.GetService()
		found, err := findInManifests(e, objects, operators)
		if own := m.blocks[service]; len(own) > 0 {
			if i := slices.IndexFunc(found, own[0].isSameAs); i >= 0 { // It also knows the replicas and init containers.
				own[0] = found[i]
			}
			continue
		}
		found = slices.DeleteFunc(found, func(b block) bool { return slices.ContainsFunc(marked, b.isSameAs) })
		switch {
		case m.missing[service] != nil: // The block of its manifest may be just the one that the marker was to keep it from.
		case err != nil:
			m.missing[service] = fmt.Errorf(`%w; mark its resources with the comment "# tidemark: %s"`, err, service)
			if f := r.unreadableWith(e.GetWorkload().GetName()); f != nil {
				m.missing[service] = fmt.Errorf("%w; %s has its name, but is a template or not YAML: %w", m.missing[service], f.path, f.err)
			}
		case len(found) == 0:
			m.missing[service] = errors.New("its manifest is marked for another service")
		default:
			m.blocks[service] = found
		}
	}
	return m
}

func (m matches) checkUnambiguous(chosen []Entry) error {
	type place struct {
		parent *yaml.Node
		key    string
	}
	claims := map[place][]string{}
	for _, service := range slices.Sorted(maps.Keys(m.blocks)) {
		for _, b := range m.blocks[service] {
			claims[place{b.parent, b.key}] = append(claims[place{b.parent, b.key}], service)
		}
	}
	var problems []string
	for _, e := range sorted(chosen) {
		blocks := m.blocks[e.GetService()]
		if len(blocks) > 1 {
			problems = append(problems, fmt.Sprintf(`%s matches %v: keep one comment "# tidemark: %[1]s", at the right block`, e.GetService(), blocks))
		} else if len(blocks) == 1 {
			if services := claims[place{blocks[0].parent, blocks[0].key}]; len(services) > 1 {
				problems = append(problems, fmt.Sprintf("%s matches %v: select one of them, or mark the block for just one", blocks[0], services))
			}
		}
	}
	if len(problems) == 0 {
		return nil
	}
	slices.Sort(problems)
	return fmt.Errorf("no file has been changed, as some matches are ambiguous:\n  %s", strings.Join(slices.Compact(problems), "\n  "))
}
