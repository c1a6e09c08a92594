package operator

import "cmp"

// Settings returns the memory settings that a custom resource gives to the programs in its containers, such as the shared_buffers of
// PostgreSQL, by container and then by name. A setting that the resource leaves out has the program's default.
func (k *Kind) Settings(resource map[string]any) map[string]map[string]string {
	settings := map[string]map[string]string{}
	for _, p := range k.parts {
		if path := p.setting.path; path != nil {
			settings[p.container] = map[string]string{path[len(path)-1].key: cmp.Or(path.text(resource), p.setting.unset)}
		}
	}
	return settings
}

// SettingsInRequest returns the containers for which the operator refuses a memory request below their memory setting. k may be nil.
func (k *Kind) SettingsInRequest() (containers []string) {
	if k == nil {
		return nil
	}
	for _, p := range k.parts {
		if p.setting.isWithinRequest {
			containers = append(containers, p.container)
		}
	}
	return containers
}
