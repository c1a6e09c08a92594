package engines

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// This file finds the ConfigMaps and Secrets that a container mounts, because they may have the configuration of its database or runtime.
// Secrets are never read, so a setting that may be in one counts as unknown.

// isConfiguration reports whether the name of a Secret or a file suggests configuration, and not passwords or certificates.
func isConfiguration(name string) bool {
	if strings.Contains(name, "conf") || strings.Contains(name, "cnf") {
		return true
	}
	return slices.Contains([]string{".toml", ".yaml", ".yml", ".xml", ".options"}, path.Ext(name))
}

// projectionsOf returns the ConfigMaps, Secrets and tokens in the volumes of a pod, by the name of the volume.
func projectionsOf(pod *corev1.PodSpec) map[string][]corev1.VolumeProjection {
	volumes := map[string][]corev1.VolumeProjection{}
	for i := range pod.Volumes {
		switch v := &pod.Volumes[i]; {
		case v.Projected != nil:
			volumes[v.Name] = v.Projected.Sources
		case v.ConfigMap != nil:
			m := &corev1.ConfigMapProjection{LocalObjectReference: v.ConfigMap.LocalObjectReference, Items: v.ConfigMap.Items, Optional: v.ConfigMap.Optional}
			volumes[v.Name] = []corev1.VolumeProjection{{ConfigMap: m}}
		case v.Secret != nil:
			name := corev1.LocalObjectReference{Name: v.Secret.SecretName}
			volumes[v.Name] = []corev1.VolumeProjection{{Secret: &corev1.SecretProjection{LocalObjectReference: name, Items: v.Secret.Items}}}
		}
	}
	return volumes
}

// addMounts records in c which ConfigMaps a container mounts, and whether it mounts a Secret that looks like configuration by its name, its
// keys or its mount path. The volume with the token of the service account, which nearly every pod has, configures nothing.
//
// The work for one pod is limited, so that a huge spec cannot delay other pods. r.spend takes a cost from that budget. When the budget is
// used up, it marks c as unreadable and returns false.
func (r *podReader) addMounts(c *Container, container *corev1.Container) {
	for _, mount := range container.VolumeMounts {
		sources := r.volumes[mount.Name]
		if !r.spend(c, itemCost*len(sources)) {
			return
		}
		if slices.ContainsFunc(sources, func(p corev1.VolumeProjection) bool { return p.ServiceAccountToken != nil }) {
			continue
		}
		isInConfiguration := isConfiguration(path.Base(mount.MountPath))
		if mount.SubPath != "" {
			mount.SubPath = path.Clean(mount.SubPath)
		}
		for _, source := range sources {
			if secret := source.Secret; secret != nil {
				keys, isMounted := r.mountedKeys(c, secret.Items, mount.SubPath)
				if isMounted && (isInConfiguration || slices.ContainsFunc(append(keys, secret.Name), isConfiguration)) {
					c.hasSecret = true
				}
			}
			if m := source.ConfigMap; m != nil {
				if keys, isMounted := r.mountedKeys(c, m.Items, mount.SubPath); isMounted {
					c.references = append(c.references, reference{configMap: m.Name, keys: keys, optional: isTrue(m.Optional)})
				}
			}
		}
	}
}

// mountedKeys returns the keys of a ConfigMap or a Secret that become files in a mount, given the volume's items and the mount's subPath.
// With ok, nil means all keys. ok is false if no key is mounted, or the budget is used up.
func (r *podReader) mountedKeys(c *Container, items []corev1.KeyToPath, subPath string) (keys []string, ok bool) {
	if len(items) == 0 && subPath != "" { // Without items, each file is named after its key.
		return []string{subPath}, r.spend(c, len(subPath))
	}
	if !r.spend(c, len(items)) {
		return nil, false
	}
	for _, item := range items {
		rest, isInside := strings.CutPrefix(item.Path, subPath)
		isInside = isInside && (rest == "" || rest[0] == '/')
		if subPath != "" && !isInside {
			continue
		}
		if !r.spend(c, itemCost) {
			return nil, false
		}
		keys = append(keys, item.Key)
	}
	return keys, len(keys) > 0 || len(items) == 0
}
