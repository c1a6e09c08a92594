package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/cert"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
)

// This file provides the TLS certificate of the admission webhook. With --admission-cert it is read from files. Otherwise the agent
// generates one, and adds its authority to the caBundle of the MutatingWebhookConfiguration, so that the API server trusts it.

const (
	// certificateAge is longer than any process runs. The key is never stored, so it is gone when the process ends.
	certificateAge = 10 * 365 * 24 * time.Hour
	// otherAuthorities is how many certificates of other agents stay in the caBundle. During a rollout of the agent, the old pod still
	// serves the webhook, and the API server has to trust both.
	otherAuthorities = 4
)

// certificate is one that the webhook has generated for itself.
type certificate struct {
	host      string
	keyPair   tls.Certificate
	authority *x509.Certificate
}

func newCertificate(host string) (*certificate, error) {
	chain, key, err := cert.GenerateSelfSignedCertKeyWithOptions(cert.SelfSignedCertKeyOptions{Host: host, MaxAge: certificateAge})
	if err != nil {
		return nil, err
	}
	keyPair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, err
	}
	authority, err := x509.ParseCertificate(keyPair.Certificate[len(keyPair.Certificate)-1])
	return &certificate{host: host, keyPair: keyPair, authority: authority}, err
}

func (a *admission) readCertificate() (*tls.Certificate, error) {
	keyPair, err := secretfile.KeyPair(a.options.AdmissionCert, a.options.AdmissionKey)
	if err != nil {
		return nil, fmt.Errorf("the admission webhook's certificate: %w", err)
	}
	return keyPair, nil
}

func (a *admission) getCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if files := a.files.Load(); files != nil {
		keyPair, problem := files.Get() // While the files are invalid, this is the last good certificate, with an error.
		a.options.Monitor.SetProblem("admission", problem)
		return keyPair, nil
	}
	if certificate := a.certificate.Load(); certificate != nil {
		return &certificate.keyPair, nil
	}
	return nil, errors.New("the webhook's configuration has not been read yet")
}

// register provides the webhook's certificate. With files, it returns once they are read. Otherwise it generates a certificate, and keeps
// it in the caBundle until ctx ends.
func (a *admission) register(ctx context.Context) error {
	if a.options.AdmissionCert == "" {
		return a.maintainBundle(ctx)
	}
	files, err := secretfile.NewRenewable(a.readCertificate)
	if err != nil {
		return err
	}
	a.files.Store(files)
	a.registered.Store(true)
	// A single agent is ready now. With several replicas, becomeReady waits until this one can answer the webhook's calls by itself.
	if a.election == nil {
		a.options.Monitor.SetReady()
	}
	return nil
}

// maintainBundle keeps a generated certificate in the caBundle of the webhook's configuration until ctx ends.
func (a *admission) maintainBundle(ctx context.Context) error {
	name := a.options.AdmissionConfig
	subject := "the MutatingWebhookConfiguration " + name
	changed := make(chan struct{}, 1)
	notify := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	informer := watch.New(watch.Config{
		Client: watch.RESTClient(a.actuator.Client.AdmissionregistrationV1().RESTClient(), "mutatingwebhookconfigurations",
			metav1.NamespaceNone, fields.OneTermEqualSelector("metadata.name", name).String()),
		Example: &registrationv1.MutatingWebhookConfiguration{}, Strip: strip,
		Handler: cache.ResourceEventHandlerFuncs{AddFunc: notify, DeleteFunc: notify, UpdateFunc: func(_, object any) { notify(object) }},
		Subject: subject, Remedy: "apply examples/kubernetes/base/admission.yaml, or give --admission-cert",
		Report: func(err error) { a.options.Monitor.SetProblem(subject, err) }, Logger: a.actuator.Logger,
	})
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { informer.Run(ctx) })
	cache.WaitForCacheSync(ctx.Done(), informer.HasSynced)

	for ctx.Err() == nil {
		err := fmt.Errorf("%s does not exist: apply examples/kubernetes/base/admission.yaml", subject)
		if object, ok, _ := informer.GetByKey(name); ok {
			err = a.publish(ctx, object.(*registrationv1.MutatingWebhookConfiguration).DeepCopy())
		}
		a.registered.Store(err == nil)
		// Retry a failure after a while. After a success, wait for the next change of the configuration. A conflict is no problem to
		// report, because the watch is about to deliver the newer version.
		delay := planner.BlockedInterval
		if err == nil {
			delay = planner.Never
			a.options.Monitor.SetProblem("admission", nil)
			a.options.Monitor.SetReady() // Do not wait for Tidemark's server: the webhook's Service routes only to ready pods.
		} else if !apierrors.IsConflict(err) {
			a.actuator.Logger.WarnContext(ctx, "the admission webhook is off", "error", err)
			a.options.Monitor.SetProblem("admission", fmt.Errorf("the admission webhook is off: %w", err))
		}
		ctxtime.Sleep(ctx, time.Second) // Avoid a tight loop if something else keeps resetting the caBundle.
		select {
		case <-changed:
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// publish makes a certificate for the address in a configuration, and adds it to the caBundle, unless that has been done.
func (a *admission) publish(ctx context.Context, config *registrationv1.MutatingWebhookConfiguration) error {
	if len(config.Webhooks) != 1 {
		return fmt.Errorf("the MutatingWebhookConfiguration %s has %d webhooks, and must have only the agent's", config.Name, len(config.Webhooks))
	}
	client := &config.Webhooks[0].ClientConfig
	host, err := hostOf(client)
	if err != nil {
		return err
	}
	own := a.certificate.Load()
	if own == nil || own.host != host {
		if own, err = newCertificate(host); err != nil {
			return err
		}
		a.certificate.Store(own)
	}
	trusted, _ := cert.ParseCertsPEM(client.CABundle) // an empty or broken bundle is replaced
	if slices.ContainsFunc(trusted, own.authority.Equal) {
		return nil
	}
	client.CABundle, err = cert.EncodeCertificates(append(trusted[max(0, len(trusted)-otherAuthorities):], own.authority)...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	_, err = a.actuator.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Update(ctx, config, metav1.UpdateOptions{FieldManager: fieldManager})
	return err
}

// hostOf returns the name that the API server expects in the certificate.
func hostOf(client *registrationv1.WebhookClientConfig) (string, error) {
	if service := client.Service; service != nil {
		return service.Name + "." + service.Namespace + ".svc", nil
	}
	address, err := url.Parse(*client.URL)
	if err != nil {
		return "", err
	}
	return address.Hostname(), nil
}
