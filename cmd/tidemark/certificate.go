package main

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/cert"
)

// certificateAge is that of the certificates which Helm generates for the chart.
const certificateAge = 10 * 365 * 24 * time.Hour

// certificateCmd is what the chart's Job runs where Helm cannot keep a certificate itself.
type certificateCmd struct {
	Secret     string   `arg:"" help:"Name of the Secret."`
	Hosts      []string `arg:"" name:"host" help:"Names and IP addresses of the server."`
	Namespace  string   `short:"n" required:"" env:"-" config:"-" help:"Namespace of the Secret."`
	Kubeconfig string   `type:"path" placeholder:"FILE" help:"Kubeconfig file. By default that of kubectl, or the pod's service account."`
}

// Run creates the Secret, or replaces its certificate if that lacks a host.
func (c *certificateCmd) Run(ctx context.Context, stdout io.Writer) error {
	config, err := loadKubeconfig(c.Kubeconfig, "")
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	secrets := client.CoreV1().Secrets(c.Namespace)
	secret, err := secrets.Get(ctx, c.Secret, metav1.GetOptions{})
	isNew := apierrors.IsNotFound(err)
	switch {
	case isNew:
		secret = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: c.Secret}, Type: corev1.SecretTypeTLS}
	case err != nil:
		return err
	case c.isServedBy(secret):
		printLine(stdout, "The Secret %s keeps its certificate.", c.Secret)
		return nil
	}
	if secret.Data, err = c.generate(secret.Data["ca.crt"]); err != nil {
		return err
	}
	if isNew {
		_, err = secrets.Create(ctx, secret, metav1.CreateOptions{})
	} else {
		_, err = secrets.Update(ctx, secret, metav1.UpdateOptions{})
	}
	if err == nil {
		printLine(stdout, "The Secret %s has a new certificate.", c.Secret)
	}
	return err
}

// isServedBy reports whether a Secret has a certificate for all hosts.
func (c *certificateCmd) isServedBy(secret *corev1.Secret) bool {
	pair, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
	return err == nil && !slices.ContainsFunc(c.Hosts, func(host string) bool { return pair.Leaf.VerifyHostname(host) != nil })
}

// generate returns the data of a Secret with a new certificate. The earlier CAs stay trusted, because a client may get the new files
// before the server does.
func (c *certificateCmd) generate(earlierCAs []byte) (map[string][]byte, error) {
	options := cert.SelfSignedCertKeyOptions{Host: c.Hosts[0], MaxAge: certificateAge}
	for _, host := range c.Hosts[1:] {
		if ip := net.ParseIP(host); ip != nil {
			options.AlternateIPs = append(options.AlternateIPs, ip)
		} else {
			options.AlternateDNS = append(options.AlternateDNS, host)
		}
	}
	chain, key, err := cert.GenerateSelfSignedCertKeyWithOptions(options)
	if err != nil {
		return nil, err
	}
	certificates, err := cert.ParseCertsPEM(chain)
	if err != nil {
		return nil, err
	}
	ca, err := cert.EncodeCertificates(certificates[len(certificates)-1])
	return map[string][]byte{corev1.TLSCertKey: chain, corev1.TLSPrivateKeyKey: key, "ca.crt": append(ca, earlierCAs...)}, err
}
