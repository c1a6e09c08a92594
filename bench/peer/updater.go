package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
)

// vpaWithUpdater is one replica each of VPA's recommender, updater and admission controller, as its plain manifests have them.
type vpaWithUpdater struct {
	*vpa

	others         *parts
	updaterAddress string
}

func measureWholeVPA(ctx context.Context, o options, c *cluster) (*figures, error) {
	spec := vpav1.VerticalPodAutoscalerSpec{
		UpdatePolicy: &vpav1.PodUpdatePolicy{UpdateMode: new(vpav1.UpdateModeInPlaceOrRecreate)},
		ResourcePolicy: &vpav1.PodResourcePolicy{ContainerPolicies: []vpav1.ContainerResourcePolicy{
			{ContainerName: containerName, MinAllowed: containerResources().Requests},
		}},
	}
	return withVPA(ctx, o, c, spec, func(recommender *vpa) (f *figures, err error) {
		v := &vpaWithUpdater{vpa: recommender}
		if v.others, err = newParts(c.kubelets); err != nil {
			return nil, err
		}
		defer func() { v.others.stop(err) }()
		if err := v.startOthers(o, c); err != nil {
			return nil, err
		}
		return measureWhole(ctx, o, c, v)
	})
}

// startVPAWebhook starts the admission controller, and returns its address.
func startVPAWebhook(o options, c *cluster, p *parts) (webhook string, err error) {
	var metrics string
	if err := p.reserve(&webhook, &metrics); err != nil {
		return "", err
	}
	p.metrics = append(p.metrics, metrics)
	host, port, _ := net.SplitHostPort(webhook)
	return webhook, p.start("admission-controller", inheritedEnv(), filepath.Join(o.vpa, "admission-controller"),
		"--kubeconfig="+c.kubeconfig, "--address="+metrics, "--port="+port,
		"--register-by-url", "--webhook-address=https://"+host, "--webhook-port="+port,
		"--client-ca-file="+p.certificate, "--tls-cert-file="+p.certificate, "--tls-private-key="+p.key)
}

func (v *vpaWithUpdater) startOthers(o options, c *cluster) error {
	if _, err := startVPAWebhook(o, c, v.others); err != nil {
		return err
	}
	if err := v.others.reserve(&v.updaterAddress); err != nil {
		return err
	}
	return v.others.start("updater", inheritedEnv(), filepath.Join(o.vpa, "updater"), "--kubeconfig="+c.kubeconfig, "--address="+v.updaterAddress)
}

func (v *vpaWithUpdater) pids() map[string]int { return v.others.pidsBeside(v.vpa) }

func (v *vpaWithUpdater) checkWork(ctx context.Context, f *figures) error {
	// The updater clears its count while a loop runs, and one has just made the last raise.
	unseen := await(ctx, time.Minute, func() error {
		m, err := readMetrics(ctx, v.updaterAddress)
		if err != nil {
			return err
		}
		if pods := m.sum("vpa_updater_controlled_pods_total"); int(pods) != replicas*f.Workloads {
			return fmt.Errorf("the updater looks at %.0f of %d pods", pods, replicas*f.Workloads)
		}
		return nil
	})
	return errors.Join(unseen, v.vpa.checkWork(ctx, f))
}
