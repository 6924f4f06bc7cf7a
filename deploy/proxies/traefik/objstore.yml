# Traefik in front of objstore: routers, nodes and the certificate.

http:
  routers:
    s3:
      rule: Host(`s3.example.com`) || HostRegexp(`^.+[.]s3.example.com$`)
      service: s3
      tls: {}
    # Without Accept-Encoding, Traefik would decompress objects that were stored with Content-Encoding: gzip.
    s3-without-accept-encoding:
      rule: (Host(`s3.example.com`) || HostRegexp(`^.+[.]s3.example.com$`)) && !HeaderRegexp(`Accept-Encoding`, `.`)
      middlewares: [accept-identity]
      service: s3
      tls: {}
    console:
      rule: Host(`console.example.com`)
      service: console
      tls: {}

  middlewares:
    accept-identity:
      headers:
        customRequestHeaders:
          Accept-Encoding: identity

  services:
    s3:
      loadBalancer:
        serversTransport: objstore
        healthCheck:
          path: /_/health/ready
          interval: 2s
          timeout: 5s
        servers:
          - url: http://10.0.0.1:9000
          - url: http://10.0.0.2:9000
          - url: http://10.0.0.3:9000
    console:
      loadBalancer:
        serversTransport: objstore
        healthCheck:
          path: /_/health/ready
          port: 9000
          interval: 2s
          timeout: 5s
        servers:
          - url: http://10.0.0.1:9001
          - url: http://10.0.0.2:9001
          - url: http://10.0.0.3:9001

  serversTransports:
    objstore:
      forwardingTimeouts:
        dialTimeout: 5s
        idleConnTimeout: 60s # below objstore's idle_timeout_s

tls:
  certificates:
    - certFile: /etc/ssl/objstore/chain.pem
      keyFile: /etc/ssl/objstore/key.pem
