"""Authenticate and authorize API users, proxies and zones.

tokens, token_keys, revocations   sign and verify JSON web tokens
renewal, token_watch, issued/     renew tokens, check those of open streams again, and keep records of them
proxy_claims, proxy_binding       decide which identity a token lets a proxy have
pod_tokens                        verify Kubernetes service-account tokens
access, rights, roles             authorize API requests
login/                            give tokens to people
"""
