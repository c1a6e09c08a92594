package gitops

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file checks whether an edit of a file will really reach the cluster. Rendering shows what a deployer (an object of Flux or Argo CD)
// would make of the file. But the deployer may be suspended, follow a tag, or ignore differences in requests and limits ("amounts"). Such a
// reason is a "doubt". The functions return a doubt as a part of a sentence, or "" if they find none.
//
// Deployers form a chain. For example, the Application "all" deploys the Application "web", which deploys a Deployment from apps/web. For
// an object o, o.Root is the directory or chart that it was rendered from, and o.Root.Deployer is the next object up the chain. Root.start
// is the file at the top of the chain. root.output.files[name] is true for the manifests and values from which that root itself is
// rendered.
//
// Doubt is the entry point. Through doubtAbove, it climbs from the workload to the root that has the edited file. An edit in apps/web thus
// depends only on "web", but an edit of the inline values of "web" depends on "all" too. Each link gets these checks:
//
//  1. objectDoubt: an annotation keeps the object from being updated, or unknown Helm values may override the edit.
//  2. deployerDoubt: the deployer ignores differences in the amounts (ignoredBy), or has a field that is not in knownFields (unknownField).
//     That list has the fields that are harmless or that the rendering takes into account. So suspend: true is a doubt, as is any new
//     field.
//  3. fluxSourceDoubt or the end of argoDoubt, only for the root with the edited file: the deployer takes its files from another repository
//     or revision, or leaves this file out.
//
// If a HelmRelease gets the edit through a ConfigMap or a Secret, valuesFromDoubt climbs the chain of that object too.

// knownFields has the fields whose presence is no doubt, separated by spaces. They are listed by kind, and then by the path of their map
// below the spec.
var knownFields = map[string]map[string]string{
	"Application": {
		"": "destination ignoreDifferences info project revisionHistoryLimit source sourceHydrator sources syncPolicy",
	},
	"source": {
		"": "chart directory helm kustomize name path ref repoURL targetRevision",
		"helm": "apiVersions fileParameters ignoreMissingValueFiles kubeVersion namespace parameters passCredentials releaseName skipCrds " +
			"skipSchemaValidation skipTests valueFiles values valuesObject version",
		"kustomize": "apiVersions commonAnnotations commonAnnotationsEnvsubst commonLabels components forceCommonAnnotations forceCommonLabels " +
			"ignoreMissingComponents images kubeVersion labelIncludeTemplates labelWithoutSelector namePrefix nameSuffix namespace patches replicas version",
		"directory": "exclude include jsonnet recurse",
	},
	"Kustomization": {
		"": "buildMetadata commonMetadata components decryption deletionPolicy dependsOn force healthCheckExprs healthChecks ignore " +
			"ignoreMissingComponents images interval kubeConfig namePrefix nameSuffix patches path postBuild prune retryInterval " +
			"serviceAccountName sourceRef targetNamespace timeout validation wait",
		"postBuild": "substitute substituteFrom substituteStrategy",
	},
	"HelmRelease": {
		"": "chart chartRef commonMetadata dependsOn driftDetection healthCheckExprs install interval kubeConfig maxHistory persistentClient " +
			"postRenderStrategy postRenderers releaseName rollback serviceAccountName storageNamespace targetNamespace test timeout uninstall " +
			"upgrade values valuesFrom waitStrategy",
		"chart.spec":              "chart ignoreMissingValuesFiles interval reconcileStrategy sourceRef valuesFiles verify version",
		"postRenderers":           "kustomize",
		"postRenderers.kustomize": "images patches",
	},
	"GitRepository": {
		"": "gitImplementation ignore interval provider proxySecretRef recurseSubmodules ref secretRef serviceAccountName timeout url verify",
	},
}

// skippingAnnotations keep a deployer from updating an object if they have one of the listed values, in upper or lower case.
var skippingAnnotations = map[string]string{
	"argocd.argoproj.io/hook":               "skip",
	"argocd.argoproj.io/skip-reconcile":     "true",
	"helm.sh/hook":                          "pre-install post-install",
	"kustomize.toolkit.fluxcd.io/reconcile": "disabled",
	"kustomize.toolkit.fluxcd.io/ssa":       "ignore ifnotpresent",
}

// Edit is a change of a file that is meant for a workload.
type Edit struct {
	File         string
	Kind, Name   string // of the workload, or of the resource of its operator
	WithReplicas bool   // the edit also changes the number of replicas
}

// Doubt returns why an edit may not reach an object in the cluster, although the rendering shows that it does, or "". It checks each
// deployer between the file and the object, including the deployers of a ConfigMap or a Secret that passes the edit on.
func (r *Rendering) Doubt(o *Object, e Edit) string {
	// The chart is not in the repository, so the object only represents the release. Check its HelmRelease instead.
	if o.Release != nil && o.Release.HelmRelease != nil && o.Release.Directory == "" {
		o = o.Release.HelmRelease
		if why := r.helmReleaseDoubt(o); why != "" {
			return "the HelmRelease " + o.Name + " " + why
		}
	}
	why := r.doubtAbove(o, e)
	for ; o != nil; o = o.Root.Deployer {
		if isHelmRelease(o) {
			why = cmp.Or(why, r.valuesFromDoubt(o, e))
		}
	}
	return why
}

// generatedName matches the hash that Kustomize appends to a name, so that new content makes a new object.
var generatedName = regexp.MustCompile(`-[2456789bcdfghkmt]{10}$`)

// valuesFromDoubt checks the ConfigMaps and Secrets ("holders") in the valuesFrom of a HelmRelease, if the edit passes through them.
func (r *Rendering) valuesFromDoubt(release *Object, e Edit) string {
	for _, reference := range Items(release.Tree, "spec", "valuesFrom") {
		holder := r.holders.find(release, Text(reference, "kind"), Text(reference, "name"))
		if holder == nil || !holder.Root.Reads(e.File) {
			continue
		}
		if !mentionsAmounts.Match(asJSON([]any{reference, holder.Data()})) {
			continue // It has only other values, such as a password that is set once.
		}
		if Text(holder.Tree, "immutable") == "true" && !generatedName.MatchString(holder.Name) {
			return "the " + holder.Kind + " " + holder.Name + " is immutable"
		}
		// The holder is in a file that no deployer reaches. If the repository is otherwise deployed by Flux or Argo CD, and the user has
		// not named the deployed files with --root, then probably nobody applies that file.
		isUndeployed := holder.Root.Deployer == nil && holder.Root.start != release.Root.start
		if isUndeployed && r.deploysDirectories && len(r.repository.Roots) == 0 {
			return "nothing of Flux or Argo CD deploys " + holder.Root.start
		}
		if why := r.doubtAbove(holder, e); why != "" {
			return why
		}
	}
	return ""
}

// doubtAbove checks an object, its deployer, the deployer of that, and so on, up to the one that reads the edited file.
func (r *Rendering) doubtAbove(o *Object, e Edit) string {
	for ; o != nil; o = o.Root.Deployer {
		// Rules for ignoring differences name the object that a deployer applies, so use the kind and name of this link of the chain. A
		// release or a patch only represents the workload, whose kind and name then stay.
		if o.Release == nil && o.Patch == nil {
			e.Kind, e.Name = o.Kind, o.Name
		}
		if why := objectDoubt(o, e.File); why != "" {
			return "the " + o.Kind + " " + o.Name + " " + why
		}
		if why := r.deployerDoubt(o.Root, e); why != "" {
			return "the " + o.Root.Deployer.Kind + " " + o.Root.Deployer.Name + " " + why
		}
		if o.Root.output.files[e.File] {
			break
		}
	}
	return ""
}

// commonDoubt checks the annotations and labels that a deployer adds to each of its objects.
func commonDoubt(metadata any, file string) string {
	if why := objectDoubt(&Object{Tree: map[string]any{"metadata": metadata}}, file); why != "" {
		return "sees to it that each object " + why
	}
	return ""
}

// objectDoubt checks the annotations and labels of one object, and the values of the Helm release that it is or comes from.
func objectDoubt(o *Object, file string) string {
	for _, name := range slices.Sorted(maps.Keys(skippingAnnotations)) {
		value := cmp.Or(Text(o.Tree, "metadata", "annotations", name), Text(o.Tree, "metadata", "labels", name))
		if slices.Contains(strings.Fields(skippingAnnotations[name]), strings.ToLower(value)) {
			return fmt.Sprintf("has the annotation %s: %s, so it is not updated", name, value)
		}
	}
	// With the annotation hand-over, Tidemark's agent sets the resources in the cluster, and a deployer should ignore them. That does not
	// hold for a file that people apply by hand. Such a file has to be updated, or applying it would bring the old size back.
	isAppliedByHand := o.Root != nil && o.Root.Deployer == nil && o.MadeBy == nil
	if !isAppliedByHand && strings.Contains(Text(o.Tree, "metadata", "annotations", "tidemark.dev/hand-over"), "resources") {
		return "has handed its resources over to the agent, so its deployer should leave them alone"
	}
	if release := cmp.Or(o.MadeBy, o).Release; release != nil && release.hasUnknownValuesAbove(file) {
		return "also gets values that cannot be read, and that may override the edit"
	}
	return ""
}

// hasUnknownValuesAbove reports whether values that the repository does not have win over those of a file.
func (r *Release) hasUnknownValuesAbove(file string) bool {
	// An edit that is not in a file of values is in the inline values. mayHideInline says that the unknown defaults of a remote chart win
	// over those.
	if r.mayHideInline && !slices.Contains(r.ValuesFiles, file) {
		return true
	}
	// lastUnknown is the index of the last file of values that the repository lacks, or -1. That file wins over the earlier files, and over
	// the chart's defaults.
	return r.lastUnknown >= 0 && (slices.Contains(r.Defaults, file) || slices.Contains(r.ValuesFiles[:r.lastUnknown], file))
}

// deployerDoubt checks the deployer of a root. Its source matters only if the edited file belongs to this root.
func (r *Rendering) deployerDoubt(root *Root, e Edit) string {
	switch d := root.Deployer; {
	case d == nil:
		return ""
	case root.application != nil:
		return r.argoDoubt(root, e)
	case d.Is(fluxKustomizeGroup, "Kustomization"):
		why := cmp.Or(unknownField("Kustomization", d.Tree["spec"]), ignoredBy(Items(d.Tree, "spec", "ignore"), e))
		why = cmp.Or(why, commonDoubt(Get(d.Tree, "spec", "commonMetadata"), e.File))
		if why == "" && root.output.files[e.File] {
			return r.fluxSourceDoubt(d, Get(d.Tree, "spec", "sourceRef"), e.File)
		}
		return why
	case isHelmRelease(d):
		why, chart := r.helmReleaseDoubt(d), Map(d.Tree, "spec", "chart", "spec")
		if why != "" || !root.output.files[e.File] {
			return why
		}
		if Text(chart, "reconcileStrategy") != "Revision" {
			return "lacks reconcileStrategy: Revision, so Flux takes the files of its chart only with a new version of that"
		}
		return r.fluxSourceDoubt(d, chart["sourceRef"], e.File)
	default:
		return ""
	}
}

// unknownField names the first field of a spec that is not known, and is neither empty nor false.
func unknownField(kind string, spec any) string {
	for _, at := range slices.Sorted(maps.Keys(knownFields[kind])) {
		for _, fields := range mapsAt(spec, strings.FieldsFunc(at, func(c rune) bool { return c == '.' })) {
			for _, name := range slices.Sorted(maps.Keys(fields)) {
				isUnset := slices.Contains([]string{"null", `""`, `"false"`, "[]"}, string(asJSON(fields[name])))
				if !isUnset && !slices.Contains(strings.Fields(knownFields[kind][at]), name) {
					return fmt.Sprintf("has the field %.60s, which may change or hold back what it applies", strings.TrimPrefix(at+"."+name, "."))
				}
			}
		}
	}
	return ""
}

// mapsAt returns the maps at a path of keys. Where the path passes through a list, it continues in each item.
func mapsAt(tree any, keys []string) (found []map[string]any) {
	for _, item := range Items(tree) {
		found = append(found, mapsAt(item, keys)...)
	}
	if Map(tree) == nil {
		return found
	}
	if len(keys) == 0 {
		return []map[string]any{Map(tree)}
	}
	return mapsAt(Get(tree, keys[0]), keys[1:])
}

var mentionsAmounts = regexp.MustCompile(`(?i)resources|requests|limits|cpu|memory`)

func (r *Rendering) helmReleaseDoubt(o *Object) string {
	for _, reference := range Items(o.Tree, "spec", "valuesFrom") {
		holder := r.holders.find(o, Text(reference, "kind"), Text(reference, "name"))
		// A holder with the key sops is encrypted.
		if mentionsAmounts.MatchString(Text(reference, "targetPath")) && (holder == nil || holder.Tree["sops"] != nil) {
			return "takes " + Text(reference, "targetPath") + " from values that cannot be read"
		}
	}
	return unknownField("HelmRelease", o.Tree["spec"])
}

// fluxSourceDoubt checks the source, such as a GitRepository, from which a deployer takes a file. If the repository does not declare that
// source, it is taken to be the one that Flux was installed with.
func (r *Rendering) fluxSourceDoubt(deployer *Object, reference any, file string) string {
	ignored := ""
	if content, err := r.repository.readAll(".sourceignore"); err == nil {
		ignored = string(content)
	}
	for _, source := range r.holders.sourcesFor(deployer, reference) {
		spec, ref := Map(source.Tree, "spec"), Map(source.Tree, "spec", "ref")
		revision := cmp.Or(Text(ref, "commit"), Text(ref, "digest"), Text(ref, "name"), Text(ref, "semver"), Text(ref, "tag"), Text(ref, "branch"))
		var why string
		switch source.Kind {
		case "GitRepository":
			why = cmp.Or(unknownField(source.Kind, spec), r.repository.revisionDoubt(Text(spec, "url"), revision))
		// An artifact does not say from which Git repository it is built, so only its name can be compared.
		case "OCIRepository":
			if revision == "latest" {
				revision = ""
			}
			why = r.repository.revisionDoubt(Text(spec, "url"), revision)
		default:
			why = "is a " + source.Kind + ", and may be filled from elsewhere"
		}
		if why != "" {
			return "has the source " + source.Name + ", which " + why
		}
		ignored += "\n" + Text(spec, "ignore")
	}
	const mostRuleBytes = 256 << 10
	if len(ignored) > mostRuleBytes {
		return fmt.Sprintf("has a source with more than %d KiB of rules, which may ignore %s", mostRuleBytes>>10, file)
	}
	if fluxIgnores(ignored, file) {
		return "has a source that ignores " + file
	}
	return ""
}

// revisionDoubt says if a source is not the branch that a pull request would change. The URL and the revision may be empty.
func (r *Repository) revisionDoubt(url, revision string) string {
	if strings.Contains(url, "/") && !strings.ContainsAny(url, "${") && !r.mayHaveRemote(path.Base(url)) {
		return fmt.Sprintf("deploys from %.100s, which is not a remote of this repository", withoutLogin(url))
	}
	if slices.Contains([]string{"", "HEAD", "main", "master", r.git.branch}, strings.TrimPrefix(revision, "refs/heads/")) {
		return ""
	}
	return fmt.Sprintf("deploys the revision %.60s, and not the branch that is checked out", revision)
}

// argoDoubt checks a root that an Application deploys. The deployer may also be the ApplicationSet or the chart that makes the Application.
func (r *Rendering) argoDoubt(root *Root, e Edit) string {
	spec, d := Map(root.application, "spec"), root.Deployer
	why := cmp.Or(ignoredBy(slices.Concat(Items(spec, "ignoreDifferences"), r.ignoredEverywhere()), e), objectDoubt(&Object{Tree: root.application}, e.File))
	why = cmp.Or(why, commonDoubt(map[string]any{"annotations": Get(root.argoSource, "kustomize", "commonAnnotations")}, e.File))
	// Check the fields only for real objects of Argo CD. An Application that was guessed from the values of a chart has that chart's own
	// fields.
	if strings.HasPrefix(d.APIVersion, argoGroup) {
		why = cmp.Or(why, unknownField("Application", spec), unknownField("source", root.argoSource))
	}
	if why != "" {
		return why
	}
	if mentionsAmounts.Match(asJSON(Get(root.argoSource, "helm", "fileParameters"))) {
		return "takes resources from fileParameters"
	}
	// The edit is not in the files that the Application deploys, but in the Application itself, such as in its inline values. An
	// ApplicationSet may refuse to update its Applications.
	if !root.output.files[e.File] {
		policy := Text(d.Tree, "spec", "syncPolicy", "applicationsSync")
		if policy == "create-only" || policy == "create-delete" {
			return "has applicationsSync: " + policy + ", so it updates no Application"
		}
		return ignoredBy(Items(d.Tree, "spec", "ignoreApplicationDifferences"), Edit{Name: Text(root.application, "metadata", "name")})
	}
	if content, _ := r.Read(e.File); root.Kustomization == "" && strings.Contains(string(content), "+argocd:skip-file-rendering") {
		return "skips " + e.File + " for its comment +argocd:skip-file-rendering"
	}
	if root.Path != "" && r.hasLaterSourceFromElsewhere(root) {
		return "has a later source from elsewhere, which may replace the workload"
	}
	source := sourceWithFile(root, e.File)
	return r.repository.revisionDoubt(Text(source, "repoURL"), Text(source, "targetRevision"))
}

// hasLaterSourceFromElsewhere reports whether the root's source is followed, in its Application, by one that cannot be rendered here. If
// several sources have the same object, Argo CD applies the one from the last source.
func (r *Rendering) hasLaterSourceFromElsewhere(root *Root) bool {
	for _, source := range slices.Backward(sourcesOf(root.application)) {
		if Text(source, "path") == Text(root.argoSource, "path") {
			break
		}
		if _, exists := r.repository.directory(Text(source, "path")); !exists || Text(source, "chart") != "" {
			return true
		}
	}
	return false
}

// ignoredEverywhere returns the rules for ignoring differences that Argo CD's own configuration has for all Applications.
func (r *Rendering) ignoredEverywhere() (rules []any) {
	for _, config := range r.holders[kindAndName{"ConfigMap", "argocd-cm"}] {
		data := config.Data()
		for _, key := range slices.Sorted(maps.Keys(data)) {
			kind, ok := strings.CutPrefix(key, "resource.customizations.ignoreDifferences.")
			if !ok {
				continue
			}
			if file, err := yamledit.Parse([]byte(Text(data[key]))); err == nil {
				// The key ends in GROUP_KIND, or in "all" for every kind.
				kind = strings.TrimPrefix(kind[strings.LastIndex(kind, "_")+1:], "all")
				rules = append(rules, mergeValues(firstMap(file), map[string]any{"kind": kind}))
			}
		}
	}
	return rules
}

// sourceWithFile returns the source from which a root of Argo CD has a file: its own, or the one that provides its values.
func sourceWithFile(root *Root, file string) any {
	for _, entry := range texts(root.argoSource, "helm", "valueFiles") {
		for _, source := range sourcesOf(root.application) {
			name, ok := strings.CutPrefix(entry, "$"+Text(source, "ref")+"/")
			if ok && globPattern(strings.ReplaceAll(argoVariable.ReplaceAllString(path.Clean(name), "*"), "**/", "*")).MatchString(file) {
				return source
			}
		}
	}
	return root.argoSource
}

var (
	// selection matches the parts of a JSON pointer or an expression of jq that choose an item of a list.
	selection = regexp.MustCompile(`select\([^)]*\)|\[[^"\]]*\]|/[\d*]+\b`)
	// aboveAmounts matches a path that ends at an amount or above one, in a workload or in a deployer.
	aboveAmounts = regexp.MustCompile(`(?:^|[^\w~-])(?:spec|template|jobTemplate|containers|initContainers|resources|requests|limits|cpu|memory|` +
		`sources?|helm|values|valuesObject|parameters|kustomize|patches)\W*$`)
	atReplicas = regexp.MustCompile(`\breplicas\W*$`)
)

// ignoredBy says if rules of Argo CD or Flux for ignoring differences cover an edit.
func ignoredBy(rules []any, e Edit) string {
	for _, rule := range rules {
		target := rule
		if Map(rule, "target") != nil {
			target = Map(rule, "target")
		}
		// A rule selects objects as the target of a patch does, by patterns for the kind and the name. So match it as a patch.
		selector := Object{Kind: strings.Trim(Text(target, "kind"), "*"), Name: Text(target, "name"), Patch: &Patch{}}
		if !selector.MayChange(e.Kind, e.Name) {
			continue
		}
		for _, at := range slices.Concat(texts(rule, "jsonPointers"), texts(rule, "jqPathExpressions"), texts(rule, "paths")) {
			keys := selection.ReplaceAllString(at, "")
			isOfAmounts := aboveAmounts.MatchString(keys) && !strings.Contains(keys, "volumeClaimTemplates")
			if isOfAmounts || (e.WithReplicas && atReplicas.MatchString(keys)) {
				return fmt.Sprintf("ignores differences in %.100s", at)
			}
		}
	}
	return ""
}
