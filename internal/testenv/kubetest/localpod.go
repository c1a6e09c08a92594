package kubetest

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// LocalPod makes local processes of the containers of one of Tidemark's own pods, with their arguments, environment, files and service
// account. Only mount paths and listening addresses are replaced. The program tidemark has to be on the PATH.
type LocalPod struct {
	Cluster *Cluster
	Pod     *corev1.Pod     // It need not exist in the cluster.
	Root    string          // a temporary directory of the test, for the pod's files
	Claims  string          // a directory for the data of claims, which outlives the pod
	Ports   map[int32]int32 // on loopback, by container port
	Env     []string        // for all containers
}

// Prepare writes the pod's files, and the credentials of its service account.
func (p *LocalPod) Prepare(ctx context.Context) error {
	p.Env = append(p.Env, "HOME="+p.Root, "CHDB_LIB_PATH="+os.Getenv("CHDB_LIB_PATH"),
		// In place of the default ports.
		"TIDEMARK_CLICKHOUSE_LISTEN=127.0.0.1:0", fmt.Sprint("TIDEMARK_SERVER=127.0.0.1:", p.Ports[8433]))
	if p.HasToken() {
		path := filepath.Join(p.Root, "kubeconfig")
		if err := p.writeKubeconfig(ctx, path); err != nil {
			return err
		}
		p.Env = append(p.Env, "TIDEMARK_KUBECONFIG="+path)
	}
	return p.SyncVolumes(ctx)
}

// HasToken reports whether the pod gets the token of a service account.
func (p *LocalPod) HasToken() bool {
	mount := p.Pod.Spec.AutomountServiceAccountToken
	return p.Pod.Spec.ServiceAccountName != "" && (mount == nil || *mount)
}

func (p *LocalPod) writeKubeconfig(ctx context.Context, path string) error {
	accounts := p.Cluster.Client.CoreV1().ServiceAccounts(p.Pod.Namespace)
	token, err := accounts.CreateToken(ctx, p.Pod.Spec.ServiceAccountName, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	config, err := clientcmd.LoadFromFile(p.Cluster.Kubeconfig)
	if err != nil {
		return err
	}
	for name := range config.AuthInfos {
		config.AuthInfos[name] = &clientcmdapi.AuthInfo{Token: token.Status.Token}
	}
	return clientcmd.WriteToFile(*config, path)
}

// Command returns tidemark with some arguments, as it would run in a container. The context is only for reading Secrets.
func (p *LocalPod) Command(ctx context.Context, container corev1.Container, args ...string) (*exec.Cmd, error) {
	command := exec.Command("tidemark")
	command.Dir, command.Env = p.Root, slices.Clone(p.Env)
	args = slices.Clone(args)
	for _, variable := range container.Env {
		value, err := p.resolve(ctx, variable)
		if err != nil {
			return nil, err
		}
		command.Env = append(command.Env, p.localize(container, variable.Name+"="+value))
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "$("+variable.Name+")", value)
		}
	}
	for _, arg := range args {
		command.Args = append(command.Args, p.localize(container, arg))
	}
	return command, nil
}

func (p *LocalPod) resolve(ctx context.Context, variable corev1.EnvVar) (string, error) {
	from := variable.ValueFrom
	switch {
	case from == nil:
		return variable.Value, nil
	case from.SecretKeyRef != nil:
		data, err := p.readSecret(ctx, from.SecretKeyRef.Name, nil)
		return string(data[from.SecretKeyRef.Key]), err
	default:
		fields := map[string]string{"status.podIP": "127.0.0.1", "metadata.name": p.Pod.Name, "metadata.namespace": p.Pod.Namespace}
		return fields[from.FieldRef.FieldPath], nil
	}
}

// localize replaces a mounted path or one of the pod's own addresses in NAME=VALUE, in each value of a list, or a path by itself.
func (p *LocalPod) localize(container corev1.Container, setting string) string {
	if isTestsOwn := strings.HasPrefix(setting, filepath.Dir(p.Root)); filepath.IsAbs(setting) && !isTestsOwn {
		return strings.TrimPrefix(p.localize(container, "="+setting), "=")
	}
	name, value, _ := strings.Cut(setting, "=")
	if first, rest, isList := strings.Cut(value, ","); isList {
		return p.localize(container, name+"="+first) + "," + strings.TrimPrefix(p.localize(container, "="+rest), "=")
	}
	for _, mount := range container.VolumeMounts {
		if rest, ok := strings.CutPrefix(value+"/", mount.MountPath+"/"); ok {
			return name + "=" + filepath.Join(p.Root, mount.Name, rest)
		}
	}
	if host, port, err := net.SplitHostPort(value); err == nil && slices.Contains([]string{"", "localhost", "127.0.0.1"}, host) {
		number := intstr.Parse(port).IntVal
		return fmt.Sprintf("%s=%s:%d", name, cmp.Or(strings.TrimSuffix(value, ":"+port), "127.0.0.1"), cmp.Or(p.Ports[number], number))
	}
	return setting
}

// SyncVolumes writes the current content of Secrets and ConfigMaps.
func (p *LocalPod) SyncVolumes(ctx context.Context) error {
	for _, volume := range p.Pod.Spec.Volumes {
		dir := filepath.Join(p.Root, volume.Name)
		var files map[string][]byte
		var err error
		switch {
		case volume.PersistentVolumeClaim != nil:
			err = p.linkClaim(ctx, volume.PersistentVolumeClaim.ClaimName, dir)
		case volume.ConfigMap != nil:
			files, err = p.readConfigMap(ctx, volume.ConfigMap.Name)
			err = cmp.Or(err, removeOthers(dir, files))
		case volume.Secret != nil:
			files, err = p.readSecret(ctx, volume.Secret.SecretName, volume.Secret.Items)
		}
		if err != nil {
			return fmt.Errorf("mount the volume %s: %w", volume.Name, err)
		}
		if err := replaceFiles(dir, files); err != nil {
			return err
		}
	}
	return nil
}

func (p *LocalPod) linkClaim(ctx context.Context, name, link string) error {
	claim, err := p.Cluster.Client.CoreV1().PersistentVolumeClaims(p.Pod.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if claim.DeletionTimestamp != nil {
		return fmt.Errorf("the claim %s is being deleted", name)
	}
	data := filepath.Join(p.Claims, string(claim.UID))
	if err := os.MkdirAll(data, 0o700); err != nil {
		return err
	}
	if err := os.Symlink(data, link); !os.IsExist(err) {
		return err
	}
	return nil
}

func (p *LocalPod) readConfigMap(ctx context.Context, name string) (map[string][]byte, error) {
	config, err := p.Cluster.Client.CoreV1().ConfigMaps(p.Pod.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	for key, content := range config.Data {
		files[key] = []byte(content)
	}
	return files, nil
}

// readSecret returns some items of a Secret by their paths, or without items all its data.
func (p *LocalPod) readSecret(ctx context.Context, name string, items []corev1.KeyToPath) (map[string][]byte, error) {
	secret, err := p.Cluster.Client.CoreV1().Secrets(p.Pod.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	if len(items) == 0 {
		return secret.Data, nil
	}
	files := map[string][]byte{}
	for _, item := range items {
		content, ok := secret.Data[item.Key]
		if !ok {
			return nil, fmt.Errorf("the Secret %s has no key %s", name, item.Key)
		}
		files[item.Path] = content
	}
	return files, nil
}

// removeOthers deletes the files of keys that a ConfigMap no longer has.
func removeOthers(dir string, files map[string][]byte) error {
	entries, _ := os.ReadDir(dir) // It does not exist at first.
	for _, entry := range entries {
		if _, ok := files[entry.Name()]; ok {
			continue
		}
		if err := os.Remove(filepath.Join(dir, entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

func replaceFiles(dir string, files map[string][]byte) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for name, content := range files {
		if err := os.WriteFile(dir+"/.new", content, 0o600); err != nil {
			return err
		}
		if err := os.Rename(dir+"/.new", filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// Address returns where a port of the pod listens, or "" if it has no such port.
func (p *LocalPod) Address(port intstr.IntOrString) string {
	for _, own := range p.Pod.Spec.Containers[0].Ports {
		if own.Name == port.StrVal || own.ContainerPort == port.IntVal {
			return fmt.Sprint("127.0.0.1:", p.Ports[own.ContainerPort])
		}
	}
	return ""
}
