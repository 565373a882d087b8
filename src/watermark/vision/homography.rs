//! Plane projective transforms (Hartley and Zisserman, *Multiple View Geometry*, chapter 4).
//!
//! Coordinates are continuous: an image's top left corner is `[0, 0]`, and the centre of its first
//! pixel is `[0.5, 0.5]`.

use nalgebra::{Matrix3, SMatrix, SVector, Vector3};

/// A position as `[x, y]`.
pub type Point = [f64; 2];
/// The corners of a transformed rectangle, clockwise from the rectangle's own top left.
pub type Quad = [Point; 4];

/// Returns the Euclidean distance.
pub(crate) fn distance(a: Point, b: Point) -> f64 {
    ((a[0] - b[0]).powi(2) + (a[1] - b[1]).powi(2)).sqrt()
}

/// Returns the point at the share `t` of the way from `a` to `b`.
pub(crate) fn lerp(a: Point, b: Point, t: f64) -> Point {
    [0, 1].map(|i| a[i] + t * (b[i] - a[i]))
}

/// Returns the corners of the rectangle from the origin to `[width, height]`.
pub(crate) fn rectangle([width, height]: [f64; 2]) -> Quad {
    upright([0.0, width], [0.0, height])
}

/// Returns the corners of the upright rectangle between two columns and two rows.
pub(crate) fn upright([left, right]: [f64; 2], [top, bottom]: [f64; 2]) -> Quad {
    [[left, top], [right, top], [right, bottom], [left, bottom]]
}

/// Returns the area of `quad`. It is negative if the corners run anticlockwise on the screen.
pub(crate) fn signed_area([a, b, c, d]: &Quad) -> f64 {
    ((c[0] - a[0]) * (d[1] - b[1]) - (c[1] - a[1]) * (d[0] - b[0])) / 2.0
}

/// A side is upright if its ends are this close to one row or column.
pub(crate) const UPRIGHT_PX: f64 = 1.5;

/// Returns true if all sides of `quad` are upright.
pub(crate) fn is_upright([a, b, c, d]: &Quad) -> bool {
    [a[1] - b[1], c[1] - d[1], a[0] - d[0], b[0] - c[0]].iter().all(|skew| skew.abs() < UPRIGHT_PX)
}

/// Returns the mean of the corners.
pub(crate) fn centroid(quad: &Quad) -> Point {
    [0, 1].map(|axis| quad.iter().map(|corner| corner[axis] / 4.0).sum())
}

/// Returns true if `point` lies in the convex `quad`.
pub(crate) fn contains(quad: &Quad, [x, y]: Point) -> bool {
    let orientation = signed_area(quad);
    (0..4).all(|i| {
        let [ax, ay] = quad[i];
        let [bx, by] = quad[(i + 1) % 4];
        ((bx - ax) * (y - ay) - (by - ay) * (x - ax)) * orientation >= 0.0
    })
}

/// An invertible projective transform.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Homography(pub Matrix3<f64>);

impl Homography {
    /// Returns the transform `point ↦ linear · point + offset`.
    pub fn affine([[a, b], [c, d]]: [[f64; 2]; 2], [x, y]: Point) -> Self {
        Self(Matrix3::new(a, b, x, c, d, y, 0.0, 0.0, 1.0))
    }

    /// Returns the transform that multiplies x and y by these factors.
    pub fn scaling([x, y]: [f64; 2]) -> Self {
        Self::affine([[x, 0.0], [0.0, y]], [0.0; 2])
    }

    /// Returns the transform that adds `offset`.
    pub fn translation(offset: Point) -> Self {
        Self::affine([[1.0, 0.0], [0.0, 1.0]], offset)
    }

    /// Fits a transform to at least four pairs of source and target, by the normalised direct
    /// linear transformation. Returns `None` if the points do not determine one.
    pub fn fit(pairs: impl Iterator<Item = (Point, Point)> + Clone) -> Option<Self> {
        let source = Self::normalising(pairs.clone().map(|pair| pair.0))?;
        let target = Self::normalising(pairs.clone().map(|pair| pair.1))?;
        let mut normal = SMatrix::<f64, 8, 8>::zeros();
        let mut right = SVector::<f64, 8>::zeros();
        for (from, to) in pairs {
            let [x, y] = source.apply(from);
            let [u, v] = target.apply(to);
            let row_for_u = [x, y, 1.0, 0.0, 0.0, 0.0, -u * x, -u * y];
            let row_for_v = [0.0, 0.0, 0.0, x, y, 1.0, -v * x, -v * y];
            for (row, value) in [(row_for_u, u), (row_for_v, v)] {
                let row = SVector::from(row);
                normal += row * row.transpose();
                right += row * value;
            }
        }
        let h = normal.cholesky()?.solve(&right);
        let fitted = Self(Matrix3::new(h[0], h[1], h[2], h[3], h[4], h[5], h[6], h[7], 1.0));
        let fitted = source.then(&fitted).then(&target.inverse()?);
        fitted.inverse().map(|_| fitted)
    }

    /// Returns the transform that maps the corners of `from` to those of `to`.
    pub fn between(from: &Quad, to: &Quad) -> Option<Self> {
        Self::fit(from.iter().copied().zip(to.iter().copied()))
    }

    /// Moves the centroid of `points` to the origin, and scales their mean square distance to 1.
    fn normalising(points: impl Iterator<Item = Point>) -> Option<Self> {
        let mut count = 0.0;
        let mut sum_x = 0.0;
        let mut sum_y = 0.0;
        let mut sum_squares = 0.0;
        for [x, y] in points {
            count += 1.0;
            sum_x += x;
            sum_y += y;
            sum_squares = sum_squares + x * x + y * y;
        }
        let x: f64 = sum_x / count;
        let y: f64 = sum_y / count;
        let mean_square: f64 = sum_squares / count;
        let scale = 1.0 / (mean_square - x * x - y * y).sqrt();
        let linear = [[scale, 0.0], [0.0, scale]];
        scale.is_normal().then(|| Self::affine(linear, [-x * scale, -y * scale]))
    }

    /// Transforms a point.
    #[inline]
    pub fn apply(&self, [x, y]: Point) -> Point {
        let result = self.0 * Vector3::new(x, y, 1.0);
        [result.x / result.z, result.y / result.z]
    }

    /// Transforms the corners of `quad`. Returns `None` if it crosses the horizon, so that its
    /// image is not convex.
    pub fn apply_to_quad(&self, quad: &Quad) -> Option<Quad> {
        let depths = quad.map(|[x, y]| (self.0 * Vector3::new(x, y, 1.0)).z);
        let image = quad.map(|corner| self.apply(corner));
        let is_finite = image.as_flattened().iter().all(|v| v.is_finite());
        (is_finite && depths.iter().all(|depth| depth * depths[0] > 0.0)).then_some(image)
    }

    /// Returns the transform that applies `self`, and then `next`.
    pub fn then(&self, next: &Self) -> Self {
        Self(next.0 * self.0)
    }

    /// Returns `None` if the transform is degenerate.
    pub fn inverse(&self) -> Option<Self> {
        self.0.try_inverse().filter(|inverse| inverse.iter().all(|v| v.is_finite())).map(Self)
    }

    /// Returns the Jacobian matrix at `point`, as rows.
    pub fn jacobian(&self, point @ [x, y]: Point) -> [[f64; 2]; 2] {
        let h = &self.0;
        let image = self.apply(point);
        let depth = (h * Vector3::new(x, y, 1.0)).z;
        [0, 1].map(|row| [0, 1].map(|i| (h[(row, i)] - image[row] * h[(2, i)]) / depth))
    }
}
