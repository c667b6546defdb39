"""The admission webhooks for defaults and pods."""
