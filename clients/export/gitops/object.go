package gitops

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// This file has the results of rendering a repository. An Object is something that the repository deploys, and its Root says from where.
//
// Suppose that clusters/prod/kustomization.yaml has an Application of Argo CD, which deploys a Deployment from apps/web. The Deployment's
// Root has the Path apps/web, and the Application as its Deployer. The Application is an Object too, and its Root is clusters/prod. That
// root is the parent of the first, and has no Deployer. The two roots form a "chain". The file with which the chain begins, here
// clusters/prod/kustomization.yaml, is the "start" of both.
//
// Three methods of Root tell whether it belongs to an environment such as prod. They look for the name in different places:
//
//   - StartsIn: in the root's Cluster and Environment, and in the path of its start.
//   - IsNamedAfter: in the name of the root's own directory, and in those of its files of Helm values, such as values-prod.yaml.
//   - IsOf: in all of these and in the whole paths, for every root of the chain.

// Root is one deployment of a directory or a file. A directory that is deployed twice has two roots.
type Root struct {
	// Path is the directory or the file. It is empty if the source is another repository or a chart.
	Path string
	// Deployer is the object of Flux or Argo CD that deploys it, or nil.
	Deployer *Object
	// Cluster is the name that the deployer has for its cluster, or "".
	Cluster string
	// Environment is set if the chain begins with a Helm release that nothing in the repository installs, and that is only inferred from a
	// file of values. It is taken from the name of that file, such as prod for values-prod.yaml.
	Environment string
	// Kustomization is the file in Path, or "" if there is none.
	Kustomization string
	// HasPatches says that the kustomization has the field patches. HasReplacements says that it, or a kustomization that it includes, has
	// the field replacements.
	HasPatches, HasReplacements bool
	// NamePrefix and NameSuffix are added to names after the patches of this root.
	NamePrefix, NameSuffix string
	// IsReached says that the root counts as deployed. Objects of other roots are not edited, but can prevent an edit of a file that they
	// share. The first rule that applies decides:
	//
	//   - If the user has named paths with --root, the root has to follow from one of those.
	//   - If Flux or Argo CD deploys any directory of this repository, the root's start has to lead to a deployer.
	//   - Otherwise every root counts.
	IsReached bool

	id    string
	start string          // the file of the first root of its chain
	files map[string]bool // those that were read for it; true if they may have objects or values

	output      *output        // shared by all roots that render the same input
	valuesFiles []string       // if it is a Helm release
	repeated    string         // why it may be deployed to several clusters alike, or ""
	application map[string]any // the Application of Argo CD that deploys it, or nil
	argoSource  any            // the source of that Application from which it is rendered
}

// String names the root for people.
func (r *Root) String() string {
	switch {
	case r.Deployer == nil && r.Environment != "":
		return r.start
	case r.Deployer != nil && r.Deployer.Kind == helmfileKind:
		return r.Deployer.Name
	case r.Deployer != nil && r.Deployer.Kind == "ApplicationSet" && r.Cluster != "":
		return "ApplicationSet " + r.Deployer.Name + " for " + r.Cluster + " under " + r.start
	case r.Deployer != nil:
		return r.Deployer.Kind + " " + r.Deployer.Name + " under " + r.Deployer.Root.start
	case r.Kustomization != "":
		return r.Kustomization
	default:
		return r.Path
	}
}

// Reads reports whether a file was read for this root itself.
func (r *Root) Reads(file string) bool {
	_, ok := r.files[file]
	return ok
}

// Start returns the file from which the root follows.
func (r *Root) Start() string { return r.start }

// StartsIn reports whether a name is that of the root's cluster or environment, or of a directory around its start.
func (r *Root) StartsIn(name string) bool {
	return name != "" && (r.Cluster == name || r.Environment == name || hasSegments(r.start, name))
}

func hasSegments(file, segments string) bool { return strings.Contains("/"+file+"/", "/"+segments+"/") }

// IsOf reports whether a root seems to belong to an environment, such as prod. It is like StartsIn, but also looks for the name in the
// directories and files of values of every root in the chain.
func (r *Root) IsOf(name string) bool {
	for ; r != nil && name != ""; r = r.parent() {
		if r.StartsIn(name) || r.IsNamedAfter(name) || hasSegments(r.Path+"/"+strings.Join(r.valuesFiles, "/"), name) {
			return true
		}
	}
	return false
}

// IsNamedAfter reports whether a name is that of the root's own directory, or of one of its files of values.
func (r *Root) IsNamedAfter(name string) bool {
	for _, file := range r.valuesFiles {
		stem := strings.TrimSuffix(path.Base(file), path.Ext(file))
		if cmp.Or(environmentOf(path.Base(file)), stem) == name || path.Base(path.Dir(file)) == name {
			return true
		}
	}
	return r.Path != "" && path.Base(r.Path) == name
}

// Repeated looks for a root that may be deployed to several clusters with the same content, among this one and those that lead to it. It
// returns that root and the reason, or nil.
func (r *Root) Repeated() (root *Root, why string) {
	for ; r != nil; r = r.parent() {
		if r.repeated != "" {
			return r, r.repeated
		}
	}
	return nil, ""
}

// Object is something that is deployed: a Kubernetes object, a Helm release, or a patch for an object that cannot be rendered.
type Object struct {
	Root *Root

	APIVersion, Kind string
	Namespace, Name  string // the namespace is empty if the repository does not tell it
	// Tree is the object, the values of the release or the patch.
	Tree map[string]any

	// Release is set if the object is a Helm release.
	Release *Release
	// MadeBy is the release whose chart has rendered the object, or nil.
	MadeBy *Object
	// Patch is set if the object stands for what a patch does to objects from a chart or from another repository.
	Patch *Patch
	// IsIncluded says that the object is from a base that was rendered alone, although it is probably deployed only through its overlays.
	IsIncluded bool

	index  int     // among the objects of its root
	patch  int     // for a patch in postRenderers, its number from 1 on; it has the index of its HelmRelease
	inputs []*Root // for a release, the roots of the ConfigMaps and Secrets with its values

	installation string // is the same for a release and its objects, within their root
	isValues     bool   // it is a ConfigMap or a Secret that a HelmRelease has taken in
}

// ID identifies an object in all renderings of a repository, as long as edits add or remove none.
type ID struct {
	root         string
	index, patch int
}

// Root identifies the root of the object.
func (id ID) Root() string { return id.root }

// ID returns the identity of the object. Its name is not enough: that of a generated ConfigMap changes with the content.
func (o *Object) ID() ID { return ID{o.Root.id, o.index, o.patch} }

func newObject(tree map[string]any) Object {
	return Object{
		APIVersion: Text(tree, "apiVersion"), Kind: Text(tree, "kind"),
		Namespace: Text(tree, "metadata", "namespace"), Tree: tree,
		Name: cmp.Or(Text(tree, "metadata", "name"), Text(tree, "metadata", "generateName")),
	}
}

// objectsIn returns the objects in a document, which may be a List.
func objectsIn(document any) (objects []Object) {
	for _, tree := range append([]any{document}, Items(document, "items")...) {
		if o := newObject(Map(tree)); o.Kind != "" && o.Name != "" {
			objects = append(objects, o)
		}
	}
	return objects
}

// Is reports whether the object is of a kind in an API group.
func (o *Object) Is(group, kind string) bool {
	return o.Kind == kind && strings.HasPrefix(o.APIVersion, group+"/")
}

// String names the object for people: "Deployment shop/web (prod/kustomization.yaml)".
func (o *Object) String() string {
	name := o.Name
	if o.Namespace != "" {
		name = o.Namespace + "/" + o.Name
	}
	if o.Patch != nil && !o.Patch.IsExact {
		return fmt.Sprintf("whatever its patch selects outside the repository (%s)", o.Root)
	}
	return fmt.Sprintf("%s %s (%s)", o.Kind, name, o.Root)
}

// Data returns the entries of a ConfigMap or a Secret. The map is not nil.
func (o *Object) Data() map[string]any {
	data := map[string]any{}
	for key, value := range Map(o.Tree, "data") {
		data[key] = value
		if o.Kind == "Secret" {
			decoded, _ := base64.StdEncoding.DecodeString(Text(value)) // An encrypted value cannot be decoded, and is of no use.
			data[key] = string(decoded)
		}
	}
	maps.Copy(data, Map(o.Tree, "stringData"))
	return data
}

// Files returns the files from which the object may have its values, sorted. Those of its deployers count, as they may pass patches on.
func (o *Object) Files() []string {
	files := map[string]bool{}
	for _, root := range append([]*Root{o.Root}, o.inputs...) {
		for ; root != nil; root = root.parent() {
			for name, isContent := range root.files {
				if isContent {
					files[name] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(files))
}

func (r *Root) parent() *Root {
	if r.Deployer == nil {
		return nil
	}
	return r.Deployer.Root
}

// Releases returns the Helm releases whose values may affect an object, the nearest first: the object itself if it is a release, the
// release that has made it, and those that have made its deployers.
func (o *Object) Releases() (releases []*Object) {
	if o.Release != nil {
		releases = append(releases, o)
	}
	for ; o != nil; o = o.Root.Deployer {
		if o.MadeBy != nil {
			releases = append(releases, o.MadeBy)
		}
	}
	return releases
}
