package main

import (
	"fmt"
	"os"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/tidemark-project/tidemark/internal/httpguard"
	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

// loadKubeconfig finds the API server as kubectl does.
func loadKubeconfig(path, context string) (*rest.Config, error) {
	// client-go reads a file of any size. A pipe can be read only once, so it goes unchecked.
	if info, err := os.Stat(path); err == nil && info.Mode().Type() != os.ModeNamedPipe {
		if _, err := textfile.Read(path); err != nil {
			return nil, fmt.Errorf("--kubeconfig: %w", err)
		}
	}
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = path
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: context}).ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("find the Kubernetes API server: %w", err)
	}
	config.Wrap(httpguard.Kubernetes)
	return config, nil
}
