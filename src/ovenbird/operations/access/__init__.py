"""Operations on certificates, the CA and clients."""
