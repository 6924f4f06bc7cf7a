# Traefik in front of objstore: the static configuration. Install both files in /etc/traefik/. See docs/proxies.md.

global:
  checkNewVersion: false
  sendAnonymousUsage: false

entryPoints:
  https:
    address: 0.0.0.0:443
    transport:
      respondingTimeouts:
        readTimeout: 0 # The default ends every upload after 60 seconds.
    http:
      sanitizePath: false # Object keys can contain "//", "/./" and "/../".
      encodedCharacters:
        allowEncodedSlash: true
        allowEncodedBackSlash: true
        allowEncodedSemicolon: true
        allowEncodedPercent: true
        allowEncodedQuestionMark: true
        allowEncodedHash: true

providers:
  file:
    filename: /etc/traefik/objstore.yml
